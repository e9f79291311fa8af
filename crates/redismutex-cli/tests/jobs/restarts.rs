//! A process remembers its server from one attempt to the next, and so notices a restart.
//!
//! `python/tests/servers/test_arrivals.py` plays each subcommand against a holder.

#![cfg(target_os = "linux")]

use crate::support::{Bench, ENDLESS, Logged, call, long_lease, program_at, remote, until};
use nix::sys::signal::Signal;
use redismutex_testkit::proxy::Matcher;
use redismutex_testkit::{Cluster, PATIENCE, Proxy, Server, patient};

const PAUSE_WARNING: &str = "paused for";

/// Restarts the server without its data, while `process` cannot find it down.
fn restart_unseen(server: &Server, process: &Logged) {
    process.process.signal(Signal::SIGSTOP);
    server.restart_empty();
    process.process.signal(Signal::SIGCONT);
}

/// The URL names one node, so the runs have never seen the others.
#[test]
fn run_that_found_a_cluster_down_takes_no_held_lock_at_any_node() {
    let cluster = Cluster::start();
    let nodes = cluster.servers();
    let keys: Vec<_> = nodes.iter().map(|node| cluster.key_at(node)).collect();
    let url = remote(&patient(format!("redis+cluster://{}", nodes[0].address())));
    // This holder does not return, so nobody else begins the pause.
    for (node, key) in nodes.iter().zip(&keys) {
        node.admin().cmd(&["SET", key, "holder", "EX", "60"]);
    }
    nodes.iter().for_each(Server::kill9);
    let run = |key| Logged::start(program_at(&url, &["run", "-w", ENDLESS, key, "echo", "ran"]));
    let runs: Vec<_> = keys.iter().map(|key| run(key)).collect();
    runs.iter().for_each(|run| run.says("waiting for"));
    nodes.iter().rev().for_each(Server::restart_empty);
    for mut run in runs {
        run.says(PAUSE_WARNING);
        run.terminate().stdout_is("");
    }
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

/// Starts a service behind a proxy, and waits until it has the lock.
fn service_behind_proxy(bench: &Bench, words: &[&str], job: &str) -> (Proxy, Logged) {
    let proxy = Proxy::start(bench.server.address());
    let words = [words, &["--json", &bench.key, "-c", job]].concat();
    let process = Logged::start(program_at(&proxy.url(), &words));
    process.says(r#""acquired""#);
    (proxy, process)
}

/// Hosts that followed the name one by one would run the job side by side.
#[test]
fn repeating_job_follows_an_address_that_moves_only_once_its_old_server_has_stopped() {
    let bench = Bench::new("moved");
    let runs = bench.dir.path().join("runs");
    let count = || std::fs::read(&runs).map_or(0, |lines| lines.len());
    let words = ["once", "--repeat", "--every", "2s", "--expiry", "60"];
    let job = format!("echo >> {}", runs.display());
    let (proxy, mut process) = service_behind_proxy(&bench, &words, &job);
    let new = Server::start();
    proxy.turn_to(new.address());
    let before = count();
    until("it has run three more times", || count() >= before + 3);
    assert_eq!(new.admin().cmd(&["DBSIZE"]).int(), Some(0));
    bench.server.kill9();
    // A run that is in progress restores its lock there, and then meets no pause.
    until("it has begun the pause", || new.admin().exists("redismutex:{0}:era"));
    process.terminate();
}

/// Its standbys would stay at the old server, and one of them would lead too.
#[test]
fn leader_that_loses_its_lock_stays_at_its_server() {
    let bench = Bench::new("moved");
    let (proxy, mut process) =
        service_behind_proxy(&bench, &["lead", "--expiry", "9s"], "sleep 600");
    // A watchdog that connected to the new server would restore the lock there.
    assert!(proxy.wait_for(&Matcher::command("HELLO"), 2, PATIENCE));
    let new = Server::start();
    proxy.turn_to(new.address());
    bench.server.admin().del(&bench.key);
    until("it leads again", || bench.server.admin().get(&bench.key).is_some());
    process.terminate();
    assert_eq!(new.admin().cmd(&["DBSIZE"]).int(), Some(0));
}

/// After SIGCONT, the check for a restart races with the release. The cause must not depend on it.
///
/// The release may even be written before the close of its connection is noticed. It may then have
/// run, so it counts as a success, as `limits.md` says. Such a round reports nothing.
#[test]
fn lock_that_a_restart_has_lost_is_not_blamed_on_silence() {
    let loses_lock = || {
        let bench = Bench::new("lost");
        let mut held = bench.hold(&["--expiry", long_lease()]);
        held.process.signal(Signal::SIGSTOP);
        bench.server.restart_empty();
        // Otherwise the holder would restore its lock. An optional job does not wait for that.
        call(&bench.url(), &["run", "-n", "--on-unavailable", "run", &bench.key, "true"]).code(0);
        nix::sys::signal::kill(nix::unistd::Pid::from_raw(held.command), Signal::SIGKILL).unwrap();
        held.process.signal(Signal::SIGCONT);
        held.process.end()
    };
    let rounds = std::iter::repeat_with(loses_lock).take(50);
    let mut reports = rounds.filter(|output| !output.stderr.is_empty());
    for _ in 0..5 {
        reports.next().expect("most rounds report the loss").stderr_has("its key was deleted");
    }
}
