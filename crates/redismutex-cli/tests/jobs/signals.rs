//! Signals: while waiting, while running, and those that are to be ignored.

#![cfg(target_os = "linux")]

use crate::support::{
    Bench, ENDLESS, UNHURRIED, becomes_true, binary, granted_after_the_end, is_alive, output,
    parent, read, slow_to_end, start, without_proc,
};
use nix::sys::signal::Signal;
use std::process::Command;
use std::time::Duration;

#[test]
fn a_signal_ends_the_wait_and_leaves_nothing_in_the_queue() {
    let bench = Bench::new("waiting");
    let _held = bench.hold(&[]);
    for (signal, code) in [
        (Signal::SIGTERM, 143),
        (Signal::SIGINT, 130),
        (Signal::SIGHUP, 129),
        (Signal::SIGQUIT, 131),
        (Signal::SIGUSR1, 138),
        (Signal::SIGUSR2, 140),
    ] {
        let mut waiter = start(bench.run(&[], &["true"]));
        assert!(becomes_true(|| bench.server.admin().keys_matching("*queue").len() == 1));
        waiter.signal(signal);
        waiter.end().code(code);
        assert!(bench.server.admin().keys_matching("*queue").is_empty(), "{signal} left a waiter");
    }
}

#[test]
fn each_signal_reaches_the_command_once() {
    let bench = Bench::new("passed");
    for (signal, name) in [
        (Signal::SIGTERM, "TERM"),
        (Signal::SIGINT, "INT"),
        (Signal::SIGHUP, "HUP"),
        (Signal::SIGQUIT, "QUIT"),
        (Signal::SIGUSR1, "USR1"),
        (Signal::SIGUSR2, "USR2"),
    ] {
        let log = bench.file(name);
        let body = format!(
            "trap 'echo {name} >> {0}' {name}; echo ready > {0}; \
             while ! grep -q {name} {0}; do sleep 0.02; done; sleep 0.2; exit 7",
            log.display()
        );
        let mut held = bench.hold_with(&[], &body).process;
        assert!(becomes_true(|| log.exists()));
        held.signal(signal);
        held.end().code(7);
        assert_eq!(read(&log), format!("ready\n{name}\n"));
    }
}

#[test]
fn a_command_that_does_not_catch_the_signal_dies_of_it() {
    let bench = Bench::new("dies");
    let mut held = bench.hold(&[]);
    held.process.signal(Signal::SIGTERM);
    held.process.end().code(143);
    assert!(!is_alive(held.command) && !bench.server.admin().exists(&bench.key));
}

#[test]
fn without_a_terminal_the_whole_group_of_the_command_hears_it() {
    let bench = Bench::new("group");
    let file = bench.file("grandchild");
    let body = format!("sleep 600 & echo $! > {}; wait", file.display());
    // A session of its own has no terminal.
    let flag = bench.file("up");
    let script = format!("{body}; true; : {}", flag.display());
    let mut command = std::process::Command::new("setsid");
    let run = bench.run(&["--expiry", ENDLESS], &["sh", "-c", &script]);
    command.arg("-w").arg(run.get_program()).args(run.get_args());
    command.env("REDISMUTEX_URL", bench.server.url());
    let _outer = start(command);
    assert!(becomes_true(|| file.exists() && !read(&file).trim().is_empty()));
    let grandchild: i32 = read(&file).trim().parse().unwrap();
    // The one whose grandchild it is.
    let ours = parent(parent(grandchild));
    nix::sys::signal::kill(nix::unistd::Pid::from_raw(ours), Signal::SIGTERM).unwrap();
    assert!(becomes_true(|| !is_alive(grandchild)), "what the shell had started lives on");
    assert!(becomes_true(|| !bench.server.admin().exists(&bench.key)));
}

#[test]
fn the_lock_is_kept_until_all_that_was_told_to_end_has_ended() {
    let bench = Bench::new("slow");
    let script = slow_to_end(&bench);
    let mut run = start(bench.run(&UNHURRIED, &["sh", "-c", &script]));
    granted_after_the_end(&bench, run.pid());
    run.end().code(143);
}

#[test]
fn processes_that_outlive_a_killed_command_are_ended_before_the_release() {
    let bench = Bench::new("outlive");
    // Nobody else hears of this signal.
    let mut held = bench.hold_with(&UNHURRIED, &slow_to_end(&bench));
    granted_after_the_end(&bench, held.command);
    held.process.end().code(143);
}

#[test]
fn processes_that_ignore_term_are_killed_before_the_release() {
    let bench = Bench::new("stubborn");
    let file = bench.file("pid");
    let body = format!(
        "sh -c 'trap \"\" TERM; echo $$ > {0}.tmp; mv {0}.tmp {0}; while :; do sleep 0.05; done'; true",
        file.display()
    );
    let mut run = start(bench.run(&["--kill-after", "300ms"], &["sh", "-c", &body]));
    assert!(becomes_true(|| file.exists()));
    run.signal(Signal::SIGTERM);
    run.end().code(143);
    let stubborn = read(&file).trim().parse().unwrap();
    assert!(!is_alive(stubborn), "it works on without the lock");
    assert!(!bench.server.admin().exists(&bench.key));
}

/// A command that notes each TERM, and the directory of the log.
fn counts_terms(bench: &Bench) -> String {
    let log = bench.file("log");
    format!(
        "trap 'echo TERM >> {0}' TERM; echo up > {0}; while ! grep -q TERM {0}; do sleep 0.02; done; sleep 0.4",
        log.display()
    )
}

#[test]
fn signal_to_the_whole_group_reaches_the_command_once() {
    if !redismutex_testkit::is_installed("pgrep") {
        return;
    }
    let bench = Bench::new("all");
    // As `kill %1` and `timeout` do, and as systemd does to each process of a service.
    for (how, calls) in
        [("kill -TERM -$pid", 1), ("kill -TERM $pid; kill -TERM -$pid", 2), ("kill -TERM $all", 3)]
    {
        let run = bench.run(&["--expiry", ENDLESS], &["sh", "-c", &counts_terms(&bench)]);
        let script = format!(
            "set -m; \"$@\" & pid=$!; while ! grep -qs up {0}; do sleep 0.02; done; sleep 0.2; \
             all=$(pgrep -g $pid); began=${{EPOCHREALTIME/[.,]}}; {how}; \
             echo $((${{EPOCHREALTIME/[.,]}} - began)); wait $pid",
            bench.file("log").display()
        );
        let mut shell = std::process::Command::new("bash");
        shell.args(["-c", &script, "bash"]).arg(run.get_program()).args(run.get_args());
        shell.env("REDISMUTEX_URL", bench.server.url());
        let took = Duration::from_micros(output(shell).stdout.trim().parse().unwrap());
        assert!(becomes_true(|| !bench.server.admin().exists(&bench.key)));
        // If the sender stalls for `SAME_SIGNAL_WINDOW` between its calls, each is a new signal.
        let most = if took < Duration::from_millis(50) { 1 } else { calls };
        let terms = read(&bench.file("log")).matches("TERM").count();
        assert!((1..=most).contains(&terms), "{how} took {took:?}: {terms} signals");
        std::fs::remove_file(bench.file("log")).unwrap();
    }
}

#[test]
fn signal_to_the_parent_of_the_command_is_passed_on() {
    let bench = Bench::new("parent");
    let script = "trap 'echo got it; exit 6' USR1; kill -USR1 $PPID; while :; do sleep 0.02; done";
    output(bench.run(&[], &["sh", "-c", script])).code(6).stdout_is("got it\n");
}

#[test]
fn every_signal_that_can_be_caught_is_passed_on() {
    let bench = Bench::new("every");
    for name in
        ["ALRM", "WINCH", "CONT", "URG", "XCPU", "VTALRM", "PWR", "ABRT", "IO", "34", "50", "64"]
    {
        let script = format!("trap 'exit 9' {name}; echo > {}; while :; do sleep 0.02; done", "$0");
        let up = bench.file(&format!("up-{name}"));
        let mut run = start(bench.run(&[], &["bash", "-c", &script, up.to_str().unwrap()]));
        assert!(becomes_true(|| up.exists()));
        let pid = run.pid().to_string();
        std::process::Command::new("bash")
            .args(["-c", &format!("kill -{name} {pid}")])
            .status()
            .unwrap();
        run.end().code(9);
    }
}

#[test]
fn usr1_without_a_terminal_spares_the_helpers() {
    let bench = Bench::new("usr1");
    let script = "sleep 600 & helper=$!; trap 'kill $helper && echo it lived; exit 2' USR1; \
                  kill -USR1 $PPID; while :; do sleep 0.02; done";
    let run = bench.run(&[], &["sh", "-c", script]);
    let mut command = std::process::Command::new("setsid");
    command.arg("--wait").arg(run.get_program()).args(run.get_args());
    command.env("REDISMUTEX_URL", bench.server.url());
    output(command).code(2).stdout_is("it lived\n");
}

#[test]
fn program_dies_of_the_signal_that_ended_the_command() {
    use std::os::unix::process::ExitStatusExt as _;
    let bench = Bench::new("dies-of");
    for number in [2, 3, 9, 14, 15, 34] {
        let script = format!("kill -{number} $$");
        let said = output(bench.run(&[], &["sh", "-c", &script]));
        assert_eq!((said.status.signal(), said.status.core_dumped()), (Some(number), false));
    }
    let _held = bench.hold(&[]);
    let waiter = start(bench.run(&[], &["true"]));
    assert!(becomes_true(|| bench.server.admin().keys_matching("*queue").len() == 1));
    waiter.signal(Signal::SIGINT);
    let mut waiter = waiter;
    assert_eq!(waiter.end().status.signal(), Some(2));
}

/// Python can start a program with signals blocked or ignored; a shell cannot block them.
fn with_signals(call: &str, run: &std::process::Command, url: &str) -> std::process::Command {
    let script = format!("import os, signal, sys\n{call}\nos.execv(sys.argv[1], sys.argv[1:])");
    let mut python = std::process::Command::new("python3");
    python.args(["-c", &script]).arg(run.get_program()).args(run.get_args());
    python.env("REDISMUTEX_URL", url);
    python
}

#[test]
fn blocked_signals_of_the_caller_do_not_hang_the_program() {
    let bench = Bench::new("blocked");
    let url = bench.server.url();
    let block = "signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGCHLD, signal.SIGTERM})";
    let run = bench.run(&[], &["grep", "SigBlk", "/proc/self/status"]);
    // The command gets the mask that its caller wanted it to have.
    output(with_signals(block, &run, &url)).code(0).stdout_has("0000000000014000");
    let ignore = "signal.signal(signal.SIGCHLD, signal.SIG_IGN)";
    let run = bench.run(&[], &["sh", "-c", "true; exit 5"]);
    output(with_signals(ignore, &run, &url)).code(5);
    // And redismutex hears the signal all the same.
    let _held = bench.hold(&[]);
    let mut waiter = start(with_signals(block, &bench.run(&[], &["true"]), &url));
    assert!(becomes_true(|| bench.server.admin().keys_matching("*queue").len() == 1));
    waiter.signal(Signal::SIGTERM);
    waiter.end().code(143);
}

#[test]
fn a_reader_that_goes_away_is_no_failure() {
    let bin = binary().display();
    let script = format!(
        "set -o pipefail; {bin} man | head -1 >/dev/null; {bin} completions bash | head -1 >/dev/null"
    );
    let mut command = std::process::Command::new("bash");
    command.args(["-c", &script]);
    let said = output(command).code(0);
    assert_eq!(said.stderr, "");
}

#[test]
fn ignored_signal_stays_ignored_without_proc() {
    if !nix::unistd::Uid::effective().is_root() {
        return;
    }
    let bench = Bench::new("nohup");
    // As nohup does it.
    let text = "{ trap '' HUP; redismutex run $K -c \"echo up; $PAUSE; sleep 0.3; exit 4\" & \
                until [ -e $D/up ]; do sleep 0.02; done; kill -HUP $!; echo > $D/go; \
                wait $!; echo $?; }";
    without_proc(&bench, text).code(0).stdout_is("up\n4\n");
}

#[test]
fn a_broken_pipe_kills_the_command_as_it_should() {
    let bench = Bench::new("pipe");
    let script =
        format!("{} run {} yes | head -1; echo ${{PIPESTATUS[0]}}", binary().display(), bench.key);
    let mut command = Command::new("bash");
    command.args(["-c", &script]).env("REDISMUTEX_URL", bench.server.url());
    output(command).code(0).stdout_is("y\n141\n").stderr_is("");
}

#[test]
fn a_signal_that_comes_with_the_grant_still_ends_it() {
    let bench = Bench::new("crossing");
    for round in 0..20 {
        let mut run = start(bench.run(&["--expiry", ENDLESS], &["sleep", "600"]));
        std::thread::sleep(Duration::from_millis(round));
        run.signal(Signal::SIGTERM);
        let said = run.end();
        use std::os::unix::process::ExitStatusExt as _;
        let ended = said.status.code() == Some(143) || said.status.signal() == Some(15);
        assert!(ended, "after {round} ms: {said:?}");
        assert!(becomes_true(|| !bench.server.admin().exists(&bench.key)), "after {round} ms");
    }
}
