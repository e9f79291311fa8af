//! `run --also`: several keys for one command.

#![cfg(target_os = "linux")]

use crate::support::{
    Bench, ENDLESS, SHORT_LEASE, becomes_true, binary, is_alive, output, script, start,
};
use nix::sys::signal::Signal;
use serde_json::Value;

/// A server whose tests lock the key `m`. The keys `a` and `z` sort before and after it.
fn bench() -> Bench {
    Bench { key: "m".to_owned(), ..Bench::new("also") }
}

fn is_free(bench: &Bench, key: &str) -> bool {
    output(bench.program(&["wait", "-w", "0", key])).status.success()
}

#[test]
fn the_command_gets_each_fence_in_the_order_of_the_options() {
    let bench = bench();
    let options = ["--json", "--also", "z", "--also", "a", "--also", "m"];
    let echo = "echo $REDISMUTEX_KEY $REDISMUTEX_FENCE $REDISMUTEX_FENCES";
    let said = output(bench.run(&options, &["sh", "-c", echo])).code(0);
    let events = said.stderr.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    let acquired: Vec<_> = events.filter(|event| event["event"] == "acquired").collect();
    assert_eq!(acquired.len(), 3, "{said:?}");
    let [a, m, z] =
        ["a", "m", "z"].map(|key| &acquired.iter().find(|it| it["key"] == key).unwrap()["fence"]);
    said.stdout_is(&format!("m {m} {m} {z} {a} {m}\n"));
    assert!(["a", "m", "z"].iter().all(|key| is_free(&bench, key)));

    output(bench.run(&["--also", "z", "--min-hold", "10m"], &["true"])).code(0);
    assert!(!is_free(&bench, "m") && !is_free(&bench, "z"));
    let nested = "redismutex run b --also c -- redismutex run d --also c -- true";
    output(script(&bench, "sh", nested)).code(2).stderr_has("lock \"c\" is held by");
}

#[test]
fn free_keys_are_requested_together_under_one_token() {
    let bench = bench();
    let admin = bench.server.admin();
    let replies = || admin.info("stats", "total_writes_processed").unwrap().parse::<u32>().unwrap();
    let others = Vec::from_iter((0..100).map(|number| format!("--also=k{number}")));
    let others = Vec::from_iter(others.iter().map(String::as_str));
    let before = replies();
    output(bench.run(&others, &["true"])).code(0);
    let replies = replies() - before;
    assert!(replies < 50, "{replies} replies");

    let _holder = bench.hold(&["--also", "z"]);
    assert_eq!(admin.get("m").unwrap(), admin.get("z").unwrap());
}

#[test]
fn a_busy_key_is_named_and_no_other_is_kept() {
    let bench = bench();
    let holder = bench.hold(&["--label", "rival"]);
    let refused = output(bench.program(&["run", "-n", "a", "--also", "m", "--also", "z", "true"]));
    refused.code(1).stderr_has("lock \"m\", so the command did not run: it is busy: held by rival");
    assert!(is_free(&bench, "a") && is_free(&bench, "z"));

    let log = bench.file("log");
    let text = format!("exec redismutex run a --also m --also z -- echo in 2> {}", log.display());
    let mut waiter = start(script(&bench, "sh", &text));
    let logged = || std::fs::read_to_string(&log).unwrap_or_default();
    assert!(becomes_true(|| logged().contains("waiting for lock \"m\"")), "{}", logged());
    assert!(is_free(&bench, "z"), "a waiter holds no greater key, so that it cannot deadlock");
    holder.process.signal(Signal::SIGTERM);
    waiter.end().code(0).stdout_is("in\n");
}

#[test]
fn the_loss_of_any_key_stops_the_command_and_frees_the_others() {
    let bench = bench();
    let hook = format!("{} wait -w 0 m && echo free", binary().display());
    let mut held = bench.hold(&["--expiry", SHORT_LEASE, "--also", "z", "--on-failure", &hook]);
    assert!(bench.server.admin().del("z"));
    held.process.end().code(79).stderr_has("\"z\" was deleted").stdout_is("free\n");
    assert!(!is_alive(held.command));
}

#[test]
fn the_command_is_stopped_if_redismutex_is_killed() {
    let bench = bench();
    let mut held = bench.hold(&["--expiry", ENDLESS, "--also", "z"]);
    held.process.0.kill().unwrap();
    assert!(becomes_true(|| !is_alive(held.command)));
    assert!(!is_free(&bench, "m") && !is_free(&bench, "z"), "the leases have to run out");
}
