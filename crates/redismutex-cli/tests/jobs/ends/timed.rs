//! How a command ends if its lease expires or its server is silent.

use crate::support::{
    Bench, ENDLESS, Logged, SHORT_LEASE, becomes_true, is_alive, output, patience,
};
use nix::sys::signal::Signal;
use redismutex_testkit::Proxy;
use redismutex_testkit::proxy::Direction;

#[test]
fn sigkill_ends_the_command_and_the_lock_expires() {
    let bench = Bench::new("kill9");
    let mut held = bench.hold(&["--expiry", SHORT_LEASE]);
    assert!(is_alive(held.command));
    held.process.0.kill().unwrap();
    held.process.0.wait().unwrap();
    assert!(becomes_true(|| !is_alive(held.command)), "the command outlived us");
    output(bench.run(&["-w", patience()], &["echo", "mine"])).code(0).stdout_is("mine\n");
}

/// A lock whose command ends with 7 when it is let go, with a server that says nothing any more by
/// then.
fn silent_at_the_end(name: &str, options: &[&str]) -> (Bench, Proxy, Logged) {
    let bench = Bench::new(name);
    let proxy = Proxy::start(bench.server.address());
    let (up, go) = (bench.file("up"), bench.file("go"));
    let script = format!(
        "echo > {}; while [ ! -e {} ]; do sleep 0.02; done; exit 7",
        up.display(),
        go.display()
    );
    let mut command = bench.run(options, &["sh", "-c", &script]);
    // The default would end the wait for a reply within the patience.
    command.env("REDISMUTEX_URL", format!("{}?longest_lease={ENDLESS}", proxy.bare_url()));
    let running = Logged::start(command);
    assert!(becomes_true(|| up.exists()));
    proxy.blackhole(Direction::Both);
    std::fs::write(&go, "").unwrap();
    (bench, proxy, running)
}

#[test]
fn min_hold_is_in_the_first_lease_in_case_of_kill_9() {
    let (bench, _proxy, _run) =
        silent_at_the_end("killed", &["--expiry", "2s", "--min-hold", "1h"]);
    assert!(bench.server.admin().pttl(&bench.key) > 3_000_000);
}

#[test]
fn min_hold_without_server_ends_at_once_and_is_no_loss() {
    let options = ["--expiry", ENDLESS, "--min-hold", ENDLESS];
    let (_bench, _proxy, mut run) = silent_at_the_end("silent", &options);
    run.end().code(7).stderr_has("not released");
}

#[test]
fn a_lease_that_ends_while_it_is_given_back_was_not_lost() {
    for options in [&["--expiry", "2500ms"][..], &["--expiry", "2500ms", "--min-hold", "1s"]] {
        let (bench, proxy, mut run) = silent_at_the_end("late", options);
        assert!(becomes_true(|| !bench.server.admin().exists(&bench.key)));
        proxy.heal();
        run.end().code(7).stderr_has("not released");
    }
}

#[test]
fn signal_ends_the_release_if_the_server_does_not_answer() {
    for (options, signal) in
        [(&["-v", "--min-hold", ENDLESS][..], Signal::SIGINT), (&["-v"][..], Signal::SIGTERM)]
    {
        let (_bench, _proxy, mut run) = silent_at_the_end("deaf", options);
        // Not with the end of the command: a Ctrl-C that ended it comes to us as well.
        run.says("code 7");
        run.process.signal(signal);
        run.end().code(7).stderr_has(signal.as_str());
    }
}
