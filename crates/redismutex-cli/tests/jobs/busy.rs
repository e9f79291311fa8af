//! `run` on a lock that another client holds: waiting, giving up, and the exit code.

#![cfg(target_os = "linux")]

use crate::support::{Bench, Running, becomes_true, output, patience, read, start};
use redismutex_testkit::PATIENCE;
use std::time::{Duration, Instant};

#[test]
fn nonblock_gives_up_at_once_and_says_who_has_it() {
    let bench = Bench::new("busy");
    let held = bench.hold(&["--label", "the other one"]);
    for options in [&["-n"][..], &["--nonblock"], &["--nb"], &["-w", "0"]] {
        output(bench.run(options, &["true"])).code(1).stderr_has("the other one");
    }
    drop(held);
}

#[test]
fn a_wait_covers_a_server_that_is_not_back_yet() {
    let bench = Bench::new("back");
    bench.server.kill9();
    let file = bench.file("said");
    let mut command = bench.run(&["-w", patience()], &["sh", "-c", "exit 3"]);
    command.stderr(std::fs::File::create(&file).unwrap());
    let mut run = Running(command.spawn().unwrap());
    assert!(becomes_true(|| read(&file).contains("refused")), "nobody is told what it waits for");
    bench.server.restart();
    run.end().code(3);
}

#[test]
fn a_wait_ends_when_its_time_is_over_and_not_before() {
    let bench = Bench::new("wait");
    let _held = bench.hold(&[]);
    let started = Instant::now();
    output(bench.run(&["--wait", "0.4"], &["true"])).code(1);
    assert!(started.elapsed() >= Duration::from_millis(390));
    // What gave up has left no place in the queue.
    assert!(bench.server.admin().keys_matching("*queue").is_empty());
}

/// The id in a queue entry begins with the waiter's block time in seconds.
#[test]
fn wait_reaches_the_server_less_the_time_to_connect() {
    const ID_SECOND: u64 = 10u64.pow(14);
    let bench = Bench::new("told");
    let _held = bench.hold(&[]);
    let _waiter = start(bench.run(&["--wait", "1000"], &["true"]));
    let admin = bench.server.admin();
    assert!(becomes_true(|| !admin.keys_matching("*queue").is_empty()));
    let entries = admin.cmd(&["ZRANGE", &admin.keys_matching("*queue")[0], "0", "0"]);
    let entry = entries.parts()[0].text().unwrap();
    let id: u64 = entry.split(' ').nth(4).unwrap().parse().unwrap();
    assert!((1000 - PATIENCE.as_secs()..=1000).contains(&(id / ID_SECOND)), "{entry}");
}

#[test]
fn the_code_for_busy_can_be_chosen() {
    let bench = Bench::new("code");
    let _held = bench.hold(&[]);
    output(bench.run(&["-n", "-E", "75"], &["true"])).code(75);
    output(bench.run(&["-n", "--conflict-exit-code", "0"], &["true"])).code(0);
    output(bench.run(&["-w", "0.1", "-E", "9"], &["true"])).code(9);
    output(bench.run(&["-n", "-E", "256"], &["true"])).code(2);
}

#[test]
fn quiet_busy_is_no_failure_and_says_nothing() {
    let bench = Bench::new("quiet");
    let _held = bench.hold(&[]);
    output(bench.run(&["-n", "--quiet-busy"], &["true"])).code(0).stderr_is("").stdout_is("");
    // It is a failure for all that.
    output(bench.run(&["-n", "-q"], &["true"])).code(1).stderr_is("").stdout_is("");
}

#[test]
fn who_waits_gets_it_as_soon_as_it_is_released_in_order() {
    let bench = Bench::new("order");
    let go = bench.file("go");
    let held =
        bench.hold_with(&[], &format!("while [ ! -e {} ]; do sleep 0.01; done", go.display()));
    let log = bench.file("log");
    let mut waiters = Vec::new();
    for name in ["first", "second", "third"] {
        let script = format!("echo {name} >> {}", log.display());
        waiters.push(start(bench.run(&[], &["sh", "-c", &script])));
        let queued = waiters.len();
        let waiting = || {
            let said = output(bench.program(&["inspect", "--json", &bench.key])).stdout;
            said.contains(&format!("\"waiting\":{queued}"))
        };
        assert!(becomes_true(waiting), "{name} does not wait");
    }
    std::fs::write(&go, "").unwrap();
    for waiter in &mut waiters {
        waiter.end().code(0);
    }
    assert_eq!(read(&log), "first\nsecond\nthird\n");
    drop(held);
}

#[test]
fn a_plain_set_nx_lock_keeps_us_out_too() {
    let bench = Bench::new("plain");
    bench.server.admin().cmd(&["SET", &bench.key, "another", "NX", "PX", "60000"]);
    output(bench.run(&["-n"], &["true"])).code(1).stderr_has("another program");
    bench.server.admin().cmd(&["PEXPIRE", &bench.key, "600"]);
    // Its end is noticed although nobody announces it.
    output(bench.run(&["-w", patience()], &["true"])).code(0);
}
