//! A process remembers its server from one attempt to the next, and so notices a restart.
//!
//! `python/tests/servers/test_arrivals.py` plays each subcommand against a holder.

#![cfg(target_os = "linux")]

use crate::support::{Bench, Logged, long_lease, patience, program_at};
use nix::sys::signal::Signal;
use redismutex_testkit::{Proxy, Server};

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

/// The old server lives on, and so closes no connection.
#[test]
fn services_follow_an_address_that_moves_and_pause_at_its_new_server() {
    for service in [&["once", "--repeat", "--every", "2s"][..], &["lead", "--expiry", "6s"]] {
        let (bench, new) = (Bench::new("moved"), Server::start());
        let proxy = Proxy::start(bench.server.address());
        let job = if service[0] == "lead" { "sleep 600" } else { "true" };
        let words = [service, &["--json", &bench.key, "-c", job]].concat();
        let mut process = Logged::start(program_at(&proxy.url(), &words));
        process.says(r#""acquired""#);
        proxy.turn_to(new.address());
        bench.server.admin().del(&bench.key);
        process.says(PAUSE_WARNING);
        process.terminate();
    }
}
