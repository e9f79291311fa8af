//! A server that refuses a quiet command for 30 s.

#![cfg(target_os = "linux")]

use crate::support::{Bench, ENDLESS, Logged, held, program_at, script, until};
use redismutex_testkit::proxy::{Action, Matcher, Rule};
use redismutex_testkit::{Proxy, Server, patient};
use std::time::{Duration, Instant};

const LASTING: Duration = Duration::from_secs(30);
const REFUSED: &str = "requests have failed for";

fn quiet(url: &str, words: &str) -> Logged {
    let words = Vec::from_iter(words.split(' ').chain(["-q", words, "true"]));
    Logged::start(program_at(&patient(url), &words))
}

/// A `wait` whose server refuses everything once it has shown the holder.
fn refused_wait(proxy: &Proxy, key: &'static str) -> Logged {
    let wait = Logged::start(program_at(&proxy.url(), &["wait", "-q", key]));
    let reads = Matcher::test(move |args| args.iter().any(|it| it == key.as_bytes()));
    until("it reads the lock", || proxy.requests_matching(&reads) > 0);
    proxy.rule(Rule::when(reads).then(Action::Refuse("BUSY Redis is busy running a script")));
    wait
}

/// All cases share one wait. The words of each command are also its key.
#[test]
fn refusal_is_reported_and_ends_only_a_single_once_whose_period_is_over() {
    const ONCE: &str = "once --every 2s";
    let full = Bench::new("full");
    full.server.admin().config_set("maxmemory", "1");
    let url = &full.server.url();
    let (healthy, young) = (Server::start(), Server::builder().young().start());
    let _busy = held(&healthy, ONCE, "holder");
    let paused = format!("{}&longest_lease={ENDLESS}&after_restart=always_pause", young.url());
    let silent = [
        quiet(url, &format!("{ONCE} --wait-for-server {ENDLESS}")),
        quiet(&healthy.url(), ONCE),
        quiet(&paused, "once --every 1s"),
    ];
    let proxy = Proxy::start(healthy.address());
    let endless = [refused_wait(&proxy, ONCE), quiet(url, &format!("{ONCE} --repeat"))];
    let waiting = [
        quiet(url, "run"),
        quiet(url, "lead"),
        quiet(url, &format!("{ONCE} --wait {ENDLESS}")),
        quiet(url, "once --every 3285d"),
        Logged::start(script(&full, "sh", "eval \"$(redismutex hold -q $K)\"")),
    ];
    // A replica refuses the connection, and so the wait for the lock never begins.
    let primary = Server::start();
    let replica = Server::replica_of(&primary);
    let at_replica = [
        "once --every 3285d".to_owned(),
        format!("run --wait {ENDLESS}"),
        format!("run --wait-for-server {ENDLESS}"),
    ];
    let connecting = at_replica.map(|words| quiet(&replica.url(), &words));
    let began = Instant::now();
    let mut single = quiet(url, ONCE);

    single.process.end_within(LASTING + redismutex_testkit::PATIENCE);
    assert!(began.elapsed() >= LASTING);
    single.end().code(69).stderr_has(REFUSED).stderr_has("OOM");
    waiting.iter().chain(&endless).for_each(|job| job.says(REFUSED));
    let [once, run, mut told_to_wait] = connecting;
    for mut job in [once, run] {
        job.says(REFUSED);
        let said = job.terminate().stderr_has("READONLY");
        assert_eq!(said.stderr.lines().count(), 1, "{said:?}");
    }
    told_to_wait.terminate().stderr_is("");
    for mut job in silent {
        job.terminate().code(143).stderr_is("");
    }
    for mut job in endless {
        job.terminate().code(143);
    }
    full.server.admin().config_set("maxmemory", "0");
    for mut job in waiting {
        let said = job.end().code(0);
        assert_eq!(said.stderr.matches(REFUSED).count(), 1, "{said:?}");
        assert_eq!(said.stderr.matches("is available again").count(), 1, "{said:?}");
    }
}
