//! How `run` renews its lock, and stops the command when the lock is lost.

#![cfg(target_os = "linux")]

use crate::support::{
    Bench, ENDLESS, Logged, SHORT_LEASE, becomes_true, held, is_alive, output, patience, read,
    start,
};
use nix::sys::signal::Signal;
use redismutex_testkit::proxy::Direction;
use redismutex_testkit::{Proxy, within};
use std::process::Command;
use std::time::{Duration, Instant};

/// A bench whose program reaches the server through a proxy that can be made to fall silent.
fn behind_proxy(name: &str) -> (Bench, Proxy) {
    let bench = Bench::new(name);
    let proxy = Proxy::start(bench.server.address());
    (bench, proxy)
}

fn run(bench: &Bench, proxy: &Proxy, options: &[&str], script: &str) -> Command {
    let mut command = bench.run(options, &["sh", "-c", script]);
    command.env("REDISMUTEX_URL", proxy.bare_url());
    command
}

/// A script that notes when it was told to end, and ends.
fn notes_its_end(bench: &Bench) -> String {
    format!(
        "trap 'date +%s.%N > {0}; exit 0' TERM; echo up > {1}; while :; do sleep 0.02; done",
        bench.file("told").display(),
        bench.file("up").display()
    )
}

#[test]
fn term_comes_before_the_server_can_grant_to_another() {
    let (bench, proxy) = behind_proxy("lost");
    let up = bench.file("up");
    let script = format!("echo $$ > {0}.tmp; mv {0}.tmp {0}; exec sleep 600", up.display());
    let mut holder = start(run(&bench, &proxy, &["--expiry", "4s"], &script));
    assert!(becomes_true(|| up.exists()));
    proxy.blackhole(Direction::Both);
    // The next one asks the server itself.
    bench.assert_told_before_the_next(read(&up).trim().parse().unwrap());
    holder.end().code(79).stderr_has("lost");
}

#[test]
fn a_command_that_does_not_obey_is_killed() {
    let (bench, proxy) = behind_proxy("deaf");
    let script = format!(
        "trap '' TERM; echo $$ > {}; while :; do sleep 0.05; done",
        bench.file("up").display()
    );
    let options = ["--expiry", SHORT_LEASE, "--kill-after", "300ms"];
    let mut holder = start(run(&bench, &proxy, &options, &script));
    assert!(becomes_true(|| bench.file("up").exists() && !read(&bench.file("up")).is_empty()));
    let command: i32 = read(&bench.file("up")).trim().parse().unwrap();
    proxy.blackhole(Direction::Both);
    holder.end().code(79);
    assert!(!is_alive(command));
}

#[test]
fn on_lost_kill_does_not_ask() {
    let (bench, proxy) = behind_proxy("kill");
    let options = ["--expiry", SHORT_LEASE, "--on-lost", "kill", "--kill-after", "1h"];
    let mut holder = start(run(&bench, &proxy, &options, &notes_its_end(&bench)));
    assert!(becomes_true(|| bench.file("up").exists()));
    proxy.blackhole(Direction::Both);
    holder.end().code(79);
    assert!(!bench.file("told").exists(), "it was asked");
}

#[test]
fn on_lost_warn_lets_it_run_and_keeps_its_code() {
    let (bench, proxy) = behind_proxy("warn");
    let go = bench.file("go");
    let script = format!(
        "echo up > {}; while [ ! -e {} ]; do sleep 0.02; done; exit 5",
        bench.file("up").display(),
        go.display()
    );
    let options = ["--expiry", SHORT_LEASE, "--on-lost", "warn"];
    let mut holder = Logged::start(run(&bench, &proxy, &options, &script));
    assert!(becomes_true(|| bench.file("up").exists()));
    proxy.blackhole(Direction::Both);
    assert!(becomes_true(|| !bench.server.admin().exists(&bench.key)));
    holder.says("lost");
    std::fs::write(&go, "").unwrap();
    holder.end().code(5);
}

#[test]
fn a_lock_that_was_taken_away_is_noticed_at_the_next_renewal() {
    let bench = Bench::new("taken");
    let mut holder = bench.hold(&["--expiry", SHORT_LEASE]);
    output(bench.program(&["release", "--force", "--yes", &bench.key])).code(0);
    holder.process.end().code(79).stderr_has("lost");
    assert!(!is_alive(holder.command));
}

#[test]
fn renewal_keeps_it_for_longer_than_its_expiry() {
    let bench = Bench::new("renewed");
    output(bench.run(&["--expiry", SHORT_LEASE], &["sleep", SHORT_LEASE, "1s"]))
        .code(0)
        .stderr_is("");
}

#[test]
fn steady_signals_do_not_postpone_the_check_of_the_lease() {
    let bench = Bench::new("winch");
    let mut held = bench.hold(&["--expiry", "18s"]);
    assert!(bench.server.admin().del(&bench.key));
    // The renewal finds the loss after 3 s. Without a check, the command would run for 14 s.
    let is_stopped = within(Duration::from_secs(12), || {
        held.process.signal(Signal::SIGWINCH);
        !is_alive(held.command)
    });
    assert!(is_stopped, "the command works on without its lock");
    held.process.end().code(79).stderr_has("lost");
}

#[test]
fn max_hold_ends_what_renewal_would_keep() {
    let bench = Bench::new("max");
    let started = Instant::now();
    output(bench.run(&["--max-hold", "500ms"], &["sleep", "600"])).code(79);
    assert!(started.elapsed() >= Duration::from_millis(400));
    // The command is gone for sure, so nobody has to wait for the lease to end.
    assert!(becomes_true(|| !bench.server.admin().exists(&bench.key)));
}

#[test]
fn an_outage_shorter_than_the_lease_is_survived() {
    let (bench, proxy) = behind_proxy("outage");
    let go = bench.file("go");
    let script = format!(
        "echo up > {}; while [ ! -e {} ]; do sleep 0.02; done; exit 6",
        bench.file("up").display(),
        go.display()
    );
    let mut holder = start(run(&bench, &proxy, &["--expiry", "12s"], &script));
    assert!(becomes_true(|| bench.file("up").exists()));
    proxy.cut();
    let admin = bench.server.admin();
    // A renewal was due when 10 s were left.
    assert!(becomes_true(|| admin.pttl(&bench.key) < 7500));
    proxy.heal();
    assert!(becomes_true(|| admin.pttl(&bench.key) > 7500), "it was not renewed after the outage");
    std::fs::write(&go, "").unwrap();
    holder.end().code(6);
}

#[test]
fn what_a_stopped_holder_finds_when_it_goes_on_is_a_lost_lock() {
    let bench = Bench::new("stopped");
    let mut holder = bench.hold(&["--expiry", SHORT_LEASE]);
    holder.process.signal(nix::sys::signal::Signal::SIGSTOP);
    output(bench.run(&["-w", patience()], &["true"])).code(0);
    holder.process.signal(nix::sys::signal::Signal::SIGCONT);
    holder.process.end().code(79);
    assert!(!is_alive(holder.command));
}

/// What is told of a loss, to programs and to people.
fn told(options: &[&str], lose: fn(&Bench), reason: &str, words: &str) {
    let tell = |json: bool| {
        let bench = Bench::new("reason");
        let mut all = options.to_vec();
        all.extend(json.then_some("--json"));
        let mut held = bench.hold(&all);
        lose(&bench);
        let said = held.process.end().code(79);
        let expected = if json { format!("\"reason\":\"{reason}\"") } else { words.to_owned() };
        said.stderr_has(&expected);
    };
    std::thread::scope(|scope| {
        scope.spawn(|| tell(true));
        tell(false);
    });
}

fn lock_out(bench: &Bench) {
    let admin = bench.server.admin();
    admin.cmd(&["CONFIG", "SET", "requirepass", "new"]);
    admin.cmd(&["CLIENT", "KILL", "TYPE", "normal", "SKIPME", "yes"]);
    admin.cmd(&["CLIENT", "KILL", "TYPE", "pubsub", "SKIPME", "yes"]);
}

#[test]
fn loss_tells_why() {
    let lease = ["--expiry", SHORT_LEASE];
    let delete = |bench: &Bench| assert!(bench.server.admin().del(&bench.key));
    let steal = |bench: &Bench| drop(bench.server.admin().cmd(&["SET", &bench.key, "other"]));
    let end = |bench: &Bench| bench.server.kill9();
    // Each waits for its lease to end.
    std::thread::scope(|scope| {
        scope.spawn(|| told(&["--max-hold", SHORT_LEASE], |_| {}, "max_hold", "--max-hold"));
        scope.spawn(|| told(&lease, delete, "taken", "deleted"));
        scope.spawn(|| told(&lease, steal, "taken", "another program"));
        scope.spawn(|| told(&lease, end, "not_renewed", "no connection"));
        scope.spawn(|| told(&lease, lock_out, "not_renewed", "NOAUTH"));
    });
}

/// `--max-hold` counts from a key's grant, which may be long before the command starts.
#[test]
fn loss_at_max_hold_is_named_although_the_command_started_late() {
    let bench = Bench::new("a");
    let later = format!("z{}", bench.key);
    let rival = held(&bench.server, &later, "rival");
    let up = bench.file("up");
    let script = format!("echo up > {}; exec sleep 600", up.display());
    let options = ["--json", "--max-hold", "12s", "--expiry", ENDLESS, "--also", &later];
    let options = [&options[..], &["-w", patience()]].concat();
    let mut holder = start(bench.run(&options, &["sh", "-c", &script]));
    let admin = bench.server.admin();
    assert!(becomes_true(|| (1..10_000).contains(&admin.pttl(&bench.key))));
    rival.release().unwrap();
    assert!(becomes_true(|| up.exists()));
    // The server cannot say who has the key, so only the lease can tell why it ended.
    bench.server.kill9();
    holder.end().code(79).stderr_has(r#""reason":"max_hold""#);
}
