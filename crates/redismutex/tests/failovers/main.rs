//! Real failovers, of which many forget grants: how often two clients hold one lock at the same
//! time, with redismutex and with what other libraries do, in the same run.
//!
//! `cargo xtask slow failovers` runs many of them, and writes its table to `target/failovers.md`.
//!
//! Two clients contend for one lock of each kind, with leases and a `longest_lease` of 3 s. A third
//! takes new keys, which shows the time without a new lock, the failover included. An acquire fails
//! after 6 s. The rows without `INFO` show what happens without the failover pause, because such a
//! client cannot notice a failover. The rows "faster" have the faster settings of
//! `docs/operations/topologies.md`, and crashes in which no replica is behind.

#![cfg(feature = "blocking")]
#![allow(clippy::unwrap_used, reason = "a test that cannot go on panics")]

#[path = "../support/answered.rs"]
mod answered;
mod crowd;
#[cfg(target_os = "linux")]
mod partitions;
mod plain_lock;
mod planned;
mod rules;
mod shares;
mod stage;

use crowd::{Load, Outcome, Way, contend};
use redismutex_testkit::{Rng, Sentinels};
use stage::{Behind, How, Shard, Stage};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread::sleep;
use std::time::Duration;

/// How long a grant lasts.
const LEASE: Duration = Duration::from_secs(3);
/// The lease of "A faster failover" in docs/operations/topologies.md.
const FAST_LEASE: Duration = Duration::from_secs(5);

const LOAD: Load = Load {
    ways: &Way::ALL,
    lease: Some(LEASE),
    longest_hold: LEASE,
    probe_interval: Duration::from_millis(100),
};

#[test]
fn failovers_that_forget_grants_make_no_two_holders() {
    for stage in [Stage::cluster(), Stage::services()] {
        let judged = contend(&stage, &LOAD, || {
            let how = How { behind: Behind::All, dies: true };
            in_each_shard(&stage, |shard| stage.fail_over(shard, how));
            sleep(LEASE * 2);
        });
        for Outcome { way, report, .. } in judged {
            assert!(report.acquisitions > 0, "{way:?}: {report}");
            // The others may be lucky.
            if matches!(way, Way::Ours | Way::OursAcknowledged) {
                assert!(report.overlaps.is_empty(), "{}: {report}", stage.name());
            }
        }
    }
}

fn in_each_shard(stage: &Stage, work: impl Fn(&Shard) + Sync) {
    std::thread::scope(|scope| {
        let work = &work;
        stage.shards().iter().for_each(|shard| drop(scope.spawn(move || work(shard))));
    });
}

#[test]
#[ignore = "takes FAILOVERS failovers, 15 unless set: cargo xtask slow failovers"]
fn many_failovers_of_a_cluster() {
    many_failovers(&Stage::cluster());
}

#[test]
#[ignore = "takes FAILOVERS failovers, 15 unless set: cargo xtask slow failovers"]
fn many_failovers_with_sentinels() {
    many_failovers(&Stage::services());
}

/// Sentinels with their ordinary periods replace a primary that has been dead for 1 s.
#[test]
#[ignore = "takes two minutes: cargo xtask slow failovers"]
fn many_failovers_with_the_faster_settings() {
    const CRASHES: usize = 5;
    let stage = Stage::of_service(Sentinels::builder().replicas(2).start());
    let ways = &[Way::OursAcknowledged, Way::Plain];
    let judged = contend(&stage, &Load { ways, lease: Some(FAST_LEASE), ..LOAD }, || {
        sleep(FAST_LEASE);
        for _ in 0..CRASHES {
            stage.fail_over(&stage.shards()[0], How { behind: Behind::Nobody, dies: true });
            sleep(FAST_LEASE * 3 / 2);
        }
    });
    println!();
    judged.iter().for_each(|outcome| println!("| {CRASHES}, Sentinel, faster | {outcome} |"));
    assert!(judged[0].report.overlaps.is_empty(), "{}", judged[0].report);
}

/// Prints a row for each way to lock.
fn many_failovers(stage: &Stage) {
    let count = std::env::var("FAILOVERS").ok().and_then(|count| count.parse().ok()).unwrap_or(15);
    let begun = AtomicUsize::new(0);
    let judged = contend(stage, &LOAD, || {
        in_each_shard(stage, |shard| {
            let mut rng = Rng::any();
            while begun.fetch_add(1, Ordering::Relaxed) < count {
                stage.fail_over(shard, How::any(&mut rng));
                // So that all ways grant again.
                sleep(LEASE * 3 / 2);
            }
        });
    });
    println!();
    judged.iter().for_each(|outcome| println!("| {count}, {} | {outcome} |", stage.name()));
    for Outcome { way, report, .. } in judged {
        let is_safe = matches!(way, Way::Ours | Way::OursAcknowledged);
        assert!(!is_safe || report.overlaps.is_empty(), "{way:?}: {report}");
    }
}
