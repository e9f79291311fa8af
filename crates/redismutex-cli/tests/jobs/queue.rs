//! Corners that only show in use: pipes, descriptors, nesting, a server that comes and goes.

#![cfg(target_os = "linux")]

use crate::support::{
    Bench, ENDLESS, SHORT_LEASE, binary, eventually, is_alive, output, patience, read, start,
};
use nix::sys::signal::Signal;
use std::process::Command;
use std::time::Duration;

/// The time that a processor works for a command, in ms: what else the machine does changes it
/// little.
fn cost(command: &Command) -> f64 {
    const ROUNDS: u32 = 20;
    let script = format!("for i in $(seq {ROUNDS}); do \"$@\" || exit 1; done; times");
    let mut shell = Command::new("bash");
    shell.args(["-c", &script, "bash"]).arg(command.get_program()).args(command.get_args());
    for (name, value) in command.get_envs() {
        shell.env(name, value.unwrap_or_default());
    }
    let said = output(shell).code(0).stdout;
    // `0m0.123s 0m0.456s` of its children.
    let seconds = said.lines().last().unwrap().split(' ').map(|part| {
        let (minutes, seconds) = part.trim_end_matches('s').split_once('m').unwrap();
        minutes.parse::<f64>().unwrap() * 60.0 + seconds.parse::<f64>().unwrap()
    });
    seconds.sum::<f64>() * 1000.0 / f64::from(ROUNDS)
}

#[test]
fn run_costs_little_more_than_flock() {
    let bench = Bench::new("fast");
    let file = bench.file("flock");
    std::fs::write(&file, "").unwrap();
    let mut flock = Command::new("flock");
    flock.arg(&file).arg("true");
    let (flock, ours) = (cost(&flock), cost(&bench.run(&[], &["true"])));
    // Built without optimization, and with a guardian: 5 ms more when built for use.
    assert!(ours < flock + 25.0, "{ours} ms, flock {flock} ms");
}

#[test]
fn guardian_needs_little_memory() {
    let bench = Bench::new("small");
    let script = "cat /proc/$PPID/smaps_rollup";
    let said = output(bench.run(&[], &["sh", "-c", script])).code(0).stdout;
    let private = said.lines().filter(|line| line.starts_with("Private_"));
    let kib = private.map(|line| line.split_whitespace().nth(1).unwrap().parse::<u64>().unwrap());
    let kib: u64 = kib.sum();
    assert!(kib > 0 && kib < 2048, "{said}");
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
fn descriptors_of_the_caller_reach_the_command() {
    let bench = Bench::new("fds");
    let file = bench.file("three");
    let script = format!(
        "{} run {} -- sh -c 'echo through >&3' 3> {}",
        binary().display(),
        bench.key,
        file.display()
    );
    let mut command = Command::new("sh");
    command.args(["-c", &script]).env("REDISMUTEX_URL", bench.server.url());
    output(command).code(0);
    assert_eq!(read(&file), "through\n");
}

#[test]
fn background_processes_of_the_command_do_not_keep_the_lock() {
    let bench = Bench::new("daemon");
    let pid = bench.file("pid");
    let script = format!("sleep 600 >/dev/null 2>&1 & echo $! > {}", pid.display());
    output(bench.run(&[], &["sh", "-c", &script])).code(0);
    assert!(!bench.server.admin().exists(&bench.key));
    let daemon: i32 = read(&pid).trim().parse().unwrap();
    assert!(is_alive(daemon), "what was meant to stay was killed");
    nix::sys::signal::kill(nix::unistd::Pid::from_raw(daemon), Signal::SIGKILL).unwrap();
}

#[test]
fn a_waiter_outlives_a_restart_of_the_server() {
    let bench = Bench::new("restart");
    let held = bench.hold(&["--expiry", SHORT_LEASE]);
    let mut waiter =
        start(bench.run(&["-w", patience(), "--expiry", SHORT_LEASE], &["echo", "mine"]));
    assert!(eventually(|| !bench.server.admin().keys_matching("*queue").is_empty()));
    bench.server.restart();
    // The holder has put its lock back by then, and gives it to the waiter.
    assert!(eventually(|| bench.server.admin().exists(&bench.key)));
    drop(held);
    waiter.end(None).code(0).stdout_is("mine\n");
}

#[test]
fn a_waiter_that_is_killed_is_passed_over() {
    let bench = Bench::new("dead");
    let mut held = bench.hold(&["--expiry", ENDLESS]);
    let mut first = start(bench.run(&["--expiry", ENDLESS], &["true"]));
    assert!(eventually(|| !bench.server.admin().keys_matching("*queue").is_empty()));
    let admin = bench.server.admin();
    let entries = admin.cmd(&["ZRANGE", &admin.keys_matching("*queue")[0], "0", "0"]);
    let entry = entries.parts()[0].text().unwrap();
    let channel = entry.split(' ').nth(3).unwrap();
    first.0.kill().unwrap();
    first.0.wait().unwrap();
    // A server that reads the EOF and the release in one round still counts the subscriber.
    assert!(eventually(|| admin.cmd(&["PUBSUB", "NUMSUB", channel]).parts()[1].int() == Some(0)));
    let mut second = start(bench.run(&["-w", patience()], &["echo", "second"]));
    held.process.signal(Signal::SIGTERM);
    held.process.end(None).code(143);
    second.end(None).code(0).stdout_is("second\n");
}

#[test]
fn a_signal_that_comes_with_the_grant_still_ends_it() {
    let bench = Bench::new("crossing");
    for round in 0..20 {
        let mut run = start(bench.run(&["--expiry", ENDLESS], &["sleep", "600"]));
        std::thread::sleep(Duration::from_millis(round));
        run.signal(Signal::SIGTERM);
        let said = run.end(None);
        use std::os::unix::process::ExitStatusExt as _;
        let ended = said.status.code() == Some(143) || said.status.signal() == Some(15);
        assert!(ended, "after {round} ms: {said:?}");
        assert!(eventually(|| !bench.server.admin().exists(&bench.key)), "after {round} ms");
    }
}

#[test]
fn contradicting_options_are_refused_before_the_command_runs() {
    let bench = Bench::new("contrary");
    let contrary: [&[&str]; 4] = [
        &["--min-hold", "60s", "--max-hold", "5s"],
        &["--min-hold", "9999999d"],
        &["--wait", "9999999d"],
        &["--expiry", "9999999d"],
    ];
    for options in contrary {
        output(bench.run(options, &["echo", "ran"])).code(2).stdout_is("").stderr_has(options[0]);
    }
}

#[test]
fn keys_are_bytes() {
    let bench = Bench::new("bytes");
    use std::os::unix::ffi::OsStrExt as _;
    let key = std::ffi::OsStr::from_bytes(b"caf\xe9 \x01");
    let mut command = bench.program(&["run"]);
    command.arg(key).args(["--", "sh", "-c", "printf %s \"$REDISMUTEX_KEY\" | od -An -tx1"]);
    output(command).code(0).stdout_has("63 61 66 e9 20 01");
}

#[test]
fn twenty_processes_are_in_one_at_a_time() {
    let bench = Bench::new("twenty");
    let log = bench.file("log");
    let script = format!("echo in >> {0}; sleep 0.01; echo out >> {0}", log.display());
    let mut all: Vec<_> = (0..20).map(|_| start(bench.run(&[], &["sh", "-c", &script]))).collect();
    for one in &mut all {
        one.end(None).code(0);
    }
    assert_eq!(read(&log), "in\nout\n".repeat(20));
}
