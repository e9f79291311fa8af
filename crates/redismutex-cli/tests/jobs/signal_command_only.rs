//! `--signal-command-only`, and what a signal for a reload does without it.

#![cfg(target_os = "linux")]

use crate::support::{Bench, ENDLESS, Logged, SHORT_LEASE, becomes_true, is_alive, read, start};
use nix::sys::signal::Signal::{self, SIGHUP, SIGINT, SIGKILL, SIGQUIT, SIGTERM, SIGUSR1, SIGUSR2};

const FLAG: &str = "--signal-command-only";
const RELOADS: [Signal; 3] = [SIGHUP, SIGUSR1, SIGUSR2];

/// A master and a worker in another session. Each logs its signals, and exits only when told to.
const SERVICE: &str = r#"
[ $1 = worker ] || setsid sh service worker &
for name in HUP INT QUIT TERM USR1 USR2; do trap "echo SIG$name >> $1.log" $name; done
: > $1.log; echo $$ > $1.tmp; mv $1.tmp $1.pid
while [ -e $1.pid ]; do sleep 0.02; done
"#;

struct Service {
    run: Logged,
    bench: Bench,
    pids: [i32; 2],
}

impl Service {
    fn start(words: &[&str]) -> Self {
        let bench = Bench::new("service");
        std::fs::write(bench.file("service"), SERVICE).unwrap();
        let mut command = bench.program(words);
        command.args([FLAG, &bench.key, "sh", "service", "master"]).current_dir(bench.dir.path());
        let run = Logged::start(command);
        let pids = ["master.pid", "worker.pid"].map(|name| {
            assert!(becomes_true(|| bench.file(name).exists()));
            read(&bench.file(name)).trim().parse().unwrap()
        });
        Self { run, bench, pids }
    }

    fn log(&self, who: &str) -> String {
        read(&self.bench.file(&format!("{who}.log")))
    }

    fn signal(&self, signal: Signal) {
        self.run.process.signal(signal);
        assert!(becomes_true(|| self.log("master").contains(signal.as_str())));
    }

    fn exit(&self, who: &str) {
        std::fs::remove_file(self.bench.file(&format!("{who}.pid"))).unwrap();
    }
}

#[test]
fn worker_gets_no_signal_until_it_outlives_the_command() {
    for stop in [SIGTERM, SIGINT, SIGQUIT] {
        let mut service = Service::start(&["run", "--kill-after", ENDLESS]);
        [stop].into_iter().chain(RELOADS).for_each(|signal| service.signal(signal));
        assert_eq!(service.log("master"), format!("{stop}\nSIGHUP\nSIGUSR1\nSIGUSR2\n"));
        assert_eq!(service.log("worker"), "");
        service.exit("master");
        assert!(becomes_true(|| service.log("worker") == "SIGTERM\n"));
        assert!(service.bench.server.admin().exists(&service.bench.key));
        service.exit("worker");
        service.run.end();
        assert!(!service.bench.server.admin().exists(&service.bench.key));
    }
}

#[test]
fn graceful_stop_leaves_no_process_however_it_ends() {
    let endings: [fn(&Service); 3] = [
        |it| it.exit("master"),
        |it| assert!(it.bench.server.admin().del(&it.bench.key)),
        |it| it.run.process.signal(SIGKILL),
    ];
    for ending in endings {
        let mut service =
            Service::start(&["lead", "--expiry", SHORT_LEASE, "--kill-after", "10ms"]);
        service.signal(SIGTERM);
        // `--kill-after` does not limit the graceful stop itself.
        service.signal(SIGUSR1);
        assert!(service.pids.into_iter().all(is_alive));
        ending(&service);
        assert!(becomes_true(|| !service.pids.into_iter().any(is_alive)));
        service.run.end();
    }
}

#[test]
fn repeat_goes_on_after_a_reload() {
    let mut service = Service::start(&["once", "--repeat", "--every", "1s"]);
    service.signal(SIGHUP);
    service.exit("worker");
    assert!(becomes_true(|| !is_alive(service.pids[1])));
    service.exit("master");
    for name in ["master.pid", "worker.pid"] {
        assert!(becomes_true(|| service.bench.file(name).exists()));
    }
    service.signal(SIGTERM);
    service.exit("worker");
    service.exit("master");
    service.run.end();
}

#[test]
fn waiter_survives_a_reload() {
    for words in [&["lead"][..], &["run"], &["once", "--every", "1h"]] {
        let bench = Bench::new("waiter");
        let held = bench.hold(&[]);
        let mut waiter =
            start(bench.program(&[words, &[FLAG, &bench.key, "-c", "exit 7"]].concat()));
        assert!(becomes_true(|| !bench.server.admin().keys_matching("*queue").is_empty()));
        RELOADS.into_iter().for_each(|signal| waiter.signal(signal));
        held.process.signal(SIGTERM);
        waiter.end().code(7);
    }
}

#[test]
fn wait_for_the_server_survives_a_reload() {
    for words in [&["lead"][..], &["run", "--wait", ENDLESS]] {
        let bench = Bench::new("away");
        bench.server.kill9();
        let mut waiter = Logged::start(bench.program(&[words, &[FLAG, "k", "true"]].concat()));
        waiter.says("refused");
        RELOADS.into_iter().for_each(|signal| waiter.process.signal(signal));
        waiter.terminate().code(143);
    }
}

#[test]
fn standby_without_the_flag_names_the_signal_that_ends_it() {
    let bench = Bench::new("named");
    let _held = bench.hold(&[]);
    let standby = || Logged::start(bench.program(&["lead", &bench.key, "true"]));
    let end = |mut standby: Logged, signal: Signal| {
        standby.process.signal(signal);
        let said = standby.end().code(128 + signal as i32).stderr;
        assert!(said.contains(signal.as_str()) && said.contains(FLAG), "{said}");
    };
    for signal in RELOADS {
        let queued = standby();
        assert!(becomes_true(|| !bench.server.admin().keys_matching("*queue").is_empty()));
        end(queued, signal);
    }
    bench.server.kill9();
    let between_attempts = standby();
    between_attempts.says("refused");
    end(between_attempts, SIGHUP);
}

/// A wrapper that forwards TERM, as `uv run` does, and a tool that logs each TERM until USR1.
const WRAPPED_TOOL: &str = r#"#!/bin/sh
if [ "$1" = tool ]; then
    trap 'echo TERM' TERM; trap exit USR1; : > ready
    while [ -e ready ]; do sleep 0.02; done
    exit
fi
./deploy.sh tool & tool=$!
trap 'sleep 0.5; kill $tool; sleep 0.5; kill -USR1 $tool' TERM
: > wrapped; wait; wait
"#;

#[test]
fn deployment_line_of_the_manual_gives_a_wrapped_tool_one_term() {
    use std::os::unix::fs::PermissionsExt as _;
    let page = crate::support::document("guides/command-line.md");
    let line = page.lines().find_map(|line| line.strip_prefix("- run: redismutex run "));
    let bench = Bench::new("deploy");
    let script = bench.file("deploy.sh");
    std::fs::write(&script, WRAPPED_TOOL).unwrap();
    std::fs::set_permissions(&script, std::fs::Permissions::from_mode(0o755)).unwrap();
    let mut command = bench.run_words(&line.unwrap().split(' ').collect::<Vec<_>>());
    command.current_dir(bench.dir.path());
    let mut job = start(command);
    assert!(becomes_true(|| bench.file("ready").exists() && bench.file("wrapped").exists()));
    job.signal(SIGTERM);
    job.end().stdout_is("TERM\n");
}
