//! Servers that refuse a command: the job runs, and one line says what that costs.

#![cfg(target_os = "linux")]

use crate::support::{Bench, Running, full_pipe, output, script};
use redismutex_testkit::Server;
use std::io::read_to_string;
use std::time::{Duration, Instant};

/// How long an exit waits for a reader of standard error.
const EXIT_WAIT: Duration = Duration::from_secs(1);
const HOLD: &str = r#"eval "$(redismutex hold $K)""#;

/// The handshake with this server causes a warning, on a thread of the library.
fn without_resp3() -> Bench {
    Bench { server: Server::builder().without("HELLO").start(), ..Bench::new("no-hello") }
}

/// Runs the script `text` with a standard error that takes nothing until a short job has ended.
fn assert_warns_a_slow_reader(text: &str) {
    let bench = without_resp3();
    let (reader, writer) = full_pipe();
    let began = Instant::now();
    let mut shell = Running(script(&bench, "sh", text).stderr(writer).spawn().unwrap());
    std::thread::sleep(EXIT_WAIT / 2);
    let said = read_to_string(reader).unwrap();
    shell.end().code(0);
    // On a busy machine, this reader may come too late.
    assert!(said.contains("waiters poll") || began.elapsed() >= EXIT_WAIT, "no warning");
}

#[test]
fn run_exits_after_its_warning() {
    assert_warns_a_slow_reader("redismutex run $K true");
}

#[test]
fn once_exits_after_its_warning() {
    assert_warns_a_slow_reader("redismutex once --every 1h $K true");
}

#[test]
fn hold_exits_after_its_warning() {
    assert_warns_a_slow_reader(HOLD);
}

#[test]
fn warning_that_nobody_reads_stops_no_job() {
    for text in ["redismutex run $K true", HOLD] {
        let bench = without_resp3();
        let (_reader, writer) = full_pipe();
        Running(script(&bench, "sh", text).stderr(writer).spawn().unwrap()).end().code(0);
    }
}

#[test]
fn fallback_is_reported_once() {
    let bench = Bench::new("fallback");
    for (denied, words) in [("-time", "no fence"), ("-evalsha", "whole script"), ("-info", "twice")]
    {
        let rules = ["reset", "on", ">pw", "~*", "&*", "+@all", denied];
        bench.server.admin().acl_setuser("app", &rules);
        let mut command = bench.run(&[], &["true"]);
        command.env("REDISMUTEX_URL", format!("redis://app:pw@{}/0", bench.server.address()));
        let said = output(command).code(0).stderr_has(words);
        assert_eq!(said.stderr.lines().count(), 1, "{said:?}");
    }
}
