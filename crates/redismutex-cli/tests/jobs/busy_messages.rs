//! What `run` prints about the holder of a busy lock.

use crate::support::{Bench, ENDLESS, Logged, output, until};
use std::time::Duration;

#[test]
fn the_holder_is_named() {
    let bench = Bench::new("busy");
    let mut holder = bench.hold(&[]).process;
    let ended = output(bench.run(&["-n"], &["true"]));
    assert!(ended.stderr.contains(&format!(":{} sh", holder.pid())), "{}", ended.stderr);
    holder.signal(nix::sys::signal::Signal::SIGTERM);
    holder.end();
    let mut holder = bench.hold(&["--label", "the\x1b[2Jdeploy"]).process;
    let said = output(bench.run(&["-n"], &["true"])).stderr;
    assert!(said.contains("deploy") && !said.contains('\x1b'), "{said:?}");
    holder.signal(nix::sys::signal::Signal::SIGTERM);
    holder.end();
}

#[test]
fn a_long_wait_says_once_in_a_log_who_has_it() {
    let bench = Bench::new("busy");
    let mut holder = bench.hold(&["--expiry", ENDLESS]).process;
    let mut waiter = Logged::start(bench.run(&[], &["true"]));
    let waiting = format!("waiting for lock {:?}", bench.key);
    waiter.says(&waiting);
    // The next update of the status must add no line.
    std::thread::sleep(Duration::from_millis(1500));
    let said = waiter.terminate().stderr;
    let lines: Vec<_> = said.lines().filter(|line| line.contains(&waiting)).collect();
    assert_eq!(lines.len(), 1, "{said}");
    assert!(lines[0].contains("held by") && lines[0].contains("next in line"), "{said}");
    assert!(!said.contains('\x1b') && !said.contains('\r'), "{said:?}");
    let quiet = output(bench.run(&["-q", "-w", "1.5"], &["true"]));
    assert!(!quiet.stderr.contains("waiting"), "{}", quiet.stderr);
    holder.signal(nix::sys::signal::Signal::SIGTERM);
    holder.end();
    until("it is free", || !bench.server.admin().exists(&bench.key));
}
