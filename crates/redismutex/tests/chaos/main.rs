//! Processes contend for locks while holders are killed, processes stopped and connections cut.
//!
//! Each process records when its guard was valid, on a shared clock. That history must show no
//! overlapping holders, only growing fences, and no wait longer than a lease plus `GRACE`. The last
//! two tests run misbehaving processes, to show that the check finds them.
//!
//! `cargo xtask slow chaos --seconds N` runs the long form. [`threads`] looks for calls that hang.

#![cfg(all(feature = "tokio", feature = "blocking"))]
#![allow(clippy::unwrap_used, reason = "a test that cannot go on panics")]

mod crowd;
mod dice;
mod judge;
mod setups;
#[path = "../support/mod.rs"]
mod support;
mod threads;
mod workers;

use crowd::{Crowd, Disturbance};
use setups::Setup;
use std::time::Duration;

/// How long a grant lasts.
const EXPIRY: Duration = Duration::from_millis(500);
/// The same where servers fail over: a guard lives through it if its lease is longer than that
/// takes.
const FAILOVER_EXPIRY: Duration = Duration::from_secs(5);
/// No wait may take longer than a lease and this. The simulation checks the exact bound.
const GRACE: Duration = Duration::from_secs(3);

#[test]
#[ignore = "runs in a child process"]
fn worker() {
    workers::work();
}

#[test]
fn eight_processes_under_kill_9() {
    let crowd = Crowd::new(8, &["one key"], "honest");
    crowd.run(Duration::from_secs(7), &[Disturbance::KillHolder]).assert_sound(20);
}

#[test]
fn eight_processes_under_every_disturbance() {
    let crowd = Crowd::new(8, &["a", "b", "c"], "honest");
    crowd.run(Duration::from_secs(7), &Disturbance::ALL).assert_sound(20);
}

fn seconds() -> Duration {
    let seconds = std::env::var("CHAOS_SECONDS").ok().and_then(|seconds| seconds.parse().ok());
    Duration::from_secs(seconds.unwrap_or(60))
}

/// No replica knows the last grants at once, and in a cluster one may take over that does not.
#[test]
#[ignore = "takes CHAOS_SECONDS, a minute unless set: cargo xtask slow chaos --topology NAME"]
fn eight_processes_through_failovers() {
    let topology = std::env::var("CHAOS_TOPOLOGY").unwrap_or_else(|_| "sentinel".to_owned());
    let crowd = Crowd::through_failovers(Setup::named(&topology), 8, &["a", "b", "c"]);
    let verdict = crowd.run(seconds(), &Disturbance::WITH_FAILOVERS);
    verdict.assert_survived();
}

#[test]
#[ignore = "takes CHAOS_SECONDS, a minute unless set: cargo xtask slow chaos"]
fn eight_processes_for_long() {
    let half = seconds().max(Duration::from_secs(4)) / 2;
    Crowd::new(8, &["one key"], "honest").run(half, &[Disturbance::KillHolder]).assert_sound(20);
    Crowd::new(8, &["a", "b", "c"], "honest").run(half, &Disturbance::ALL).assert_sound(20);
}

/// The control: believes in its lock beyond the end of the lease.
#[test]
fn a_process_that_ignores_its_deadline_is_found_out() {
    let crowd = Crowd::new(3, &["key"], "deaf");
    let verdict = crowd.run(Duration::from_millis(2500), &[]);
    assert!(!verdict.report.overlaps.is_empty(), "{verdict}");
}

/// The control: holds for longer than anybody may have to wait.
#[test]
fn a_process_that_never_lets_go_is_found_out() {
    let crowd = Crowd::new(3, &["key"], "greedy");
    let verdict = crowd.run(Duration::from_millis(2500), &[]);
    assert!(verdict.report.is_sound(), "slow, but one at a time: {verdict}");
    assert!(verdict.longest_wait > EXPIRY + GRACE, "{verdict}");
}
