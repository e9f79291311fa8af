//! `lead` runs a command on one host at a time, and competes again after losing the lock.

#![cfg(target_os = "linux")]

use crate::support::{
    Bench, ENDLESS, Logged, SHORT_LEASE, becomes_true, is_alive, program, read, script, start,
};
use std::time::{Duration, Instant};

#[test]
fn lead_stands_again_after_a_loss() {
    let bench = Bench::new("lead");
    let (log, last) = (bench.file("log"), bench.file("last"));
    std::fs::write(&log, "").unwrap();
    let script = format!(
        "if [ -e {} ]; then exit 5; fi; echo $$ >> {}; exec sleep 600",
        last.display(),
        log.display()
    );
    // A stall may end this lease, which only adds a term.
    let words = ["lead", "--expiry", "1s", &bench.key, "--", "sh", "-c", &script];
    let mut lead = start(bench.program(&words));
    let terms = || -> Vec<i32> { read(&log).lines().map(|pid| pid.parse().unwrap()).collect() };
    assert!(becomes_true(|| !terms().is_empty()));
    let before = terms().len();
    assert!(becomes_true(|| bench.server.admin().del(&bench.key)));
    assert!(becomes_true(|| terms().len() > before), "it did not stand again after a loss");
    // Longer than the lease and the pause after a loss, so that `lead` finds no server.
    bench.server.kill9();
    std::thread::sleep(Duration::from_secs(2));
    assert!(becomes_true(|| !terms().into_iter().any(is_alive)));
    std::fs::write(&last, "").unwrap();
    bench.server.restart();
    lead.end().code(5);
    assert!(!bench.server.admin().exists(&bench.key));
}

#[test]
fn lead_ends_by_a_signal() {
    let bench = Bench::new("ends");
    let up = bench.file("up");
    let script = format!("echo > {}; exec sleep 600", up.display());
    let mut lead = start(bench.program(&["lead", &bench.key, "--", "sh", "-c", &script]));
    assert!(becomes_true(|| up.exists()));
    lead.signal(nix::sys::signal::Signal::SIGTERM);
    lead.end().code(143);
    // Also where it waits for a server.
    let mut command = program(&["lead", "k", "true"]);
    command.env("REDISMUTEX_URL", "redis://127.0.0.1:1/0");
    let mut lead = Logged::start(command);
    lead.says("refused");
    lead.terminate().code(143);
}

/// It cleans up for longer than the lock lasts.
#[test]
fn lead_that_was_asked_to_end_does_not_stand_again() {
    let bench = Bench::new("asked");
    let text = "exec redismutex lead --expiry $SHORT_LEASE --kill-after $ENDLESS $K -c \"$JOB\"";
    let job = "trap 'trap \"\" TERM; eval \"$PAUSE\"; exit 0' TERM; echo up >> $D/log; \
               while :; do sleep 0.1; done";
    let mut command = script(&bench, "sh", text);
    command.env("JOB", job);
    let mut lead = Logged::start(command);
    assert!(becomes_true(|| bench.file("log").exists()));
    lead.process.signal(nix::sys::signal::Signal::SIGTERM);
    assert!(becomes_true(|| bench.file("up").exists()));
    assert!(bench.server.admin().del(&bench.key));
    lead.says("lost");
    std::fs::write(bench.file("go"), "").unwrap();
    lead.end();
    assert_eq!(read(&bench.file("log")), "up\n", "it began once more");
}

#[test]
fn lead_stands_again_after_a_signal_to_reload() {
    let bench = Bench::new("reload");
    let log = bench.file("log");
    let script = format!(
        "trap 'echo > {0}.hup' HUP; echo up >> {0}; while :; do sleep 0.1; done",
        log.display()
    );
    let words = ["lead", "--expiry", SHORT_LEASE, &bench.key, "--", "sh", "-c", &script];
    let mut lead = start(bench.program(&words));
    assert!(becomes_true(|| log.exists()));
    lead.signal(nix::sys::signal::Signal::SIGHUP);
    assert!(becomes_true(|| bench.file("log.hup").exists()));
    bench.server.admin().del(&bench.key);
    assert!(becomes_true(|| read(&log).lines().count() == 2));
    lead.signal(nix::sys::signal::Signal::SIGTERM);
    lead.end().code(143);
}

#[test]
fn lead_pauses_while_the_server_is_away() {
    let mut command = program(&["lead", "k", "true"]);
    command.env("REDISMUTEX_URL", "redis://127.0.0.1:1/0");
    let began = Instant::now();
    let mut lead = Logged::start(command);
    lead.says("refused");
    std::thread::sleep(Duration::from_secs(1));
    let said = lead.terminate();
    let most = 2 + began.elapsed().as_secs();
    assert!(said.stderr.lines().count() as u64 <= most, "{}", said.stderr);
}

#[test]
fn lead_passes_to_the_next_host_when_the_first_dies() {
    let bench = Bench::new("hosts");
    let log = bench.file("log");
    let script = format!("echo $WHO >> {}; exec sleep 600", log.display());
    let host = |who: &str, expiry: &str| {
        let words = ["lead", "--expiry", expiry, &bench.key, "--", "sh", "-c", &script];
        let mut command = bench.program(&words);
        command.env("WHO", who);
        start(command)
    };
    let leaders = || if log.exists() { read(&log) } else { String::new() };
    let mut first = host("one", SHORT_LEASE);
    assert!(becomes_true(|| leaders() == "one\n"));
    let mut second = host("two", ENDLESS);
    assert!(becomes_true(|| !bench.server.admin().keys_matching("*queue").is_empty()));
    first.0.kill().unwrap();
    assert!(becomes_true(|| leaders() == "one\ntwo\n"), "nobody took over: {}", leaders());
    second.signal(nix::sys::signal::Signal::SIGTERM);
    second.end().code(143);
}

#[test]
fn log_of_a_wait_ends_with_the_takeover() {
    let bench = Bench::new("takeover");
    for command in ["lead", "run"] {
        bench.server.admin().cmd(&["SET", &bench.key, "another"]);
        let mut standby = Logged::start(bench.program(&[command, &bench.key, "true"]));
        standby.says("waiting for");
        bench.server.admin().del(&bench.key);
        let said = standby.end().code(0);
        let last = said.stderr.lines().last().unwrap();
        assert!(
            last.starts_with(&format!("redismutex: acquired lock {:?}", bench.key)),
            "{said:?}"
        );
    }
}

#[test]
fn lead_logs_that_it_leads_again_after_a_loss() {
    let bench = Bench::new("again");
    let up = bench.file("up");
    let script = format!("[ -e {0} ] && exit; echo > {0}; exec sleep 600", up.display());
    let words = ["lead", "--expiry", SHORT_LEASE, &bench.key, "-c", &script];
    let mut lead = Logged::start(bench.program(&words));
    assert!(becomes_true(|| up.exists()));
    bench.server.admin().del(&bench.key);
    let said = lead.end().code(0).stderr_has("lost");
    assert!(said.stderr.lines().last().unwrap().contains("acquired"), "{said:?}");
}
