//! Free locks with the URLs of `docs/operations/production.md`, on a primary with two replicas.
//!
//! The peers use the same servers, but wait for no replica. The first lock waits out a failover
//! pause, in the round of warm-up.

use super::services::{Rivals, pairs, tasks};
use crate::BenchRun;
use redismutex_bench::relay::Relay;
use redismutex_bench::results::Language;
use redismutex_testkit::Sentinels;

const SETTINGS: &str = "?expiry=15&longest_lease=15&acknowledged_by=1";
const ROUNDS: usize = 31;

pub(crate) fn production(run: &BenchRun) {
    let manual = include_str!("../../../../docs/operations/production.md");
    assert!(manual.contains(&format!("{SETTINGS}`")), "the manual recommends other settings");

    let rust = |ours, peer| Rivals { language: Language::Rust, ours, peer };
    let one_thread = rust("production", "rslock");
    let threaded = rust("threaded production", "threaded rslock");
    let python = Rivals { language: Language::Python, ours: "production", peer: "redis-py" };

    let sentinels = Sentinels::builder().replicas(2).start();
    let primary = sentinels.primary();
    let relay = Relay::start(primary.address());
    relay.calibrate();
    // The relay is plain TCP, which a user would tell the library.
    let links = [("loopback", primary.bare_url(), ""), ("+0.5 ms", relay.url(), "&batch=true")];
    for (link, bare_url, batch) in links {
        let url = format!("{bare_url}{SETTINGS}{batch}");
        for (work, rivals, [ours, peer]) in [
            ("Rust, one lock", one_thread, [pairs(&url), pairs(&bare_url)]),
            ("Rust, 64 tasks", threaded, [tasks(&url), tasks(&bare_url)]),
            ("Python, one lock", python, [pairs(&url), pairs(&bare_url)]),
        ] {
            rivals.compare(run, &format!("{work}, {link}"), ROUNDS, [&ours, &peer]);
        }
    }
    let bare_url = sentinels.bare_url();
    let (ours, peer) = (pairs(&format!("{bare_url}{SETTINGS}")), pairs(&bare_url));
    python.compare(run, "Python, one lock, Sentinel", ROUNDS, [&ours, &peer]);
}
