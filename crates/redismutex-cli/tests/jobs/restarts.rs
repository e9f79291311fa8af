//! A process remembers its server from one attempt to the next, and so notices a restart.
//!
//! `python/tests/servers/test_arrivals.py` plays each subcommand against a holder.

#![cfg(target_os = "linux")]

use crate::support::{Bench, Logged, long_lease, patience, read, until};
use nix::sys::signal::Signal;
use redismutex_testkit::Server;

const PAUSE_WARNING: &str = "paused for";

/// Restarts the server without its data, while `process` cannot find it down.
fn restart_unseen(server: &Server, process: &Logged) {
    process.process.signal(Signal::SIGSTOP);
    server.restart_empty();
    process.process.signal(Signal::SIGCONT);
}

#[test]
fn run_that_found_the_server_down_begins_the_pause() {
    let bench = Bench::new("down");
    bench.server.kill9();
    let options = ["-w", patience(), "--expiry", long_lease()];
    let mut run = Logged::start(bench.run(&options, &["echo", "ran"]));
    run.says("waiting for");
    bench.server.restart_empty();
    run.says(PAUSE_WARNING);
    run.terminate().stdout_is("");
}

#[test]
fn repeat_notices_a_restart_between_two_runs() {
    let bench = Bench::new("between");
    let words = ["once", "--repeat", "--every", "2s", "--json", &bench.key, "true"];
    let mut repeat = Logged::start(bench.program(&words));
    repeat.says(r#""done""#);
    restart_unseen(&bench.server, &repeat);
    repeat.says(PAUSE_WARNING);
    repeat.terminate();
}

#[test]
fn former_leader_notices_a_restart_before_it_stands_again() {
    let bench = Bench::new("former");
    let words = ["lead", "--expiry", "6s", "--json", &bench.key, "sleep", "600"];
    let mut lead = Logged::start(bench.program(&words));
    lead.says(r#""acquired""#);
    bench.server.admin().del(&bench.key);
    lead.says(r#""done""#);
    restart_unseen(&bench.server, &lead);
    lead.says(PAUSE_WARNING);
    lead.terminate();
}

#[test]
fn repeat_ends_if_the_server_refuses_a_login_that_cannot_change() {
    let bench = Bench::new("login");
    let runs = bench.file("runs");
    std::fs::write(&runs, "").unwrap();
    let script = format!("echo >> {}", runs.display());
    let words = ["once", "--repeat", "--every", "1s", &bench.key, "-c", &script];
    let mut repeat = Logged::start(bench.program(&words));
    until("it has run", || !read(&runs).is_empty());
    let admin = bench.server.admin();
    admin.cmd(&["CONFIG", "SET", "requirepass", "new"]);
    admin.cmd(&["CLIENT", "KILL", "TYPE", "normal", "SKIPME", "yes"]);
    repeat.end().code(70);
}
