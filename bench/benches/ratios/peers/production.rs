//! Locks with the URLs of `docs/operations/production.md`, on a primary with two replicas.
//!
//! The peers use the same servers, but wait for no replica. The first lock waits out a failover
//! pause, in the round of warm-up.

use super::services::{Rivals, pairs, tasks};
use crate::BenchRun;
use redismutex_bench::relay::Relay;
use redismutex_bench::results::Language;
use redismutex_testkit::{Sentinels, Server, eventually};

const SETTINGS: &str = "?expiry=15&longest_lease=15&acknowledged_by=1";
const ROUNDS: usize = 31;
const PYTHON: Rivals<'_> =
    Rivals { language: Language::Python, ours: "production", peer: "redis-py" };

pub(crate) fn production(run: &BenchRun) {
    let manual = include_str!("../../../../docs/operations/production.md");
    assert!(manual.contains(&format!("{SETTINGS}`")), "the manual recommends other settings");
    with_near_replicas(run);
    with_far_replicas(run);
}

fn with_near_replicas(run: &BenchRun) {
    let sentinels = Sentinels::builder().replicas(2).start();
    let bare_url = sentinels.primary().bare_url();
    let url = format!("{bare_url}{SETTINGS}");
    compare(run, "loopback", [&url, &bare_url], "redis-py");
    compare_through(run, "+0.5 ms", &Relay::start(sentinels.primary().address()));

    let bare_url = sentinels.bare_url();
    let (ours, peer) = (pairs(&format!("{bare_url}{SETTINGS}")), pairs(&bare_url));
    PYTHON.compare(run, "Python, one lock, Sentinel", ROUNDS, [&ours, &peer]);
}

/// The replicas follow through the clients' relay. A Sentinel would undo that, so there is none.
fn with_far_replicas(run: &BenchRun) {
    let primary = Server::start();
    let relay = Relay::start(primary.address());
    let replicas = [Server::start(), Server::start()];
    for replica in &replicas {
        replica.admin().cmd(&["REPLICAOF", "127.0.0.1", &relay.port().to_string()]);
    }
    primary.admin().cmd(&["SET", "linked", "1"]);
    eventually(|| replicas.iter().all(|it| it.admin().exists("linked")));
    compare_through(run, "far replicas", &relay);
}

fn compare_through(run: &BenchRun, link: &str, relay: &Relay) {
    relay.calibrate();
    // The relay is plain TCP, which a user would tell the library.
    let url = format!("{}{SETTINGS}&batch=true", relay.url());
    compare(run, link, [&url, &relay.url()], "python-redis-lock");
}

/// `urls` are ours and the peer's. `contender` is Python's best peer under contention on this link.
fn compare(run: &BenchRun, link: &str, urls: [&str; 2], contender: &str) {
    let rust = |ours, peer| Rivals { language: Language::Rust, ours, peer };
    let one_thread = rust("production", "rslock");
    let threaded = rust("threaded production", "threaded rslock");
    for (work, rivals, [ours, peer]) in [
        ("Rust, one lock", one_thread, urls.map(pairs)),
        ("Rust, 64 tasks", threaded, urls.map(tasks)),
        ("Python, one lock", PYTHON, urls.map(pairs)),
    ] {
        rivals.compare(run, &format!("{work}, {link}"), ROUNDS, [&ours, &peer]);
    }
    one_thread.contend(run, &format!("Rust, 16 contenders, {link}"), urls);
    let python = Rivals { peer: contender, ..PYTHON };
    python.contend(run, &format!("Python, 16 contenders, {link}"), urls);
}
