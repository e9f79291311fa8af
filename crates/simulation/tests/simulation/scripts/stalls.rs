//! A server that stalls inside a script, so that `TIME` and a later `PTTL` disagree.

use super::{Bench, By, START};
use redismutex_core::protocol::{Command, Share};
use std::time::Duration;

const MS: u64 = 1000;
/// The lease of [`Bench::asks`].
const LEASE_MS: u64 = 1000;

fn joins(bench: &mut Bench, name: &str) {
    bench.asks(&Share::READER.token(name), By::Polls, 0);
}

/// When the share of `name` ends, in ms after [`START`].
fn end_ms(bench: &Bench, name: &str) -> u64 {
    let shares = bench.machine.members(b"redismutex:{key}:shares");
    let token = Share::READER.token(name);
    let (end, _) = shares.iter().find(|(_, member)| **member == *token.as_bytes()).unwrap();
    *end as u64 - START / MS
}

#[test]
fn second_share_does_not_shorten_the_first() {
    let mut bench = Bench::new();
    joins(&mut bench, "first");
    bench.machine.stall_after_time(300 * MS);
    joins(&mut bench, "second");
    assert!(end_ms(&bench, "first") >= LEASE_MS, "{}", end_ms(&bench, "first"));
}

#[test]
fn shares_keep_the_whole_lease_that_only_their_lock_key_has() {
    let mut bench = Bench::new();
    joins(&mut bench, "first");
    joins(&mut bench, "second");
    // A renewal in a moving slot lengthens only this key.
    drop(bench.machine.command(&[b"PEXPIRE", b"key", b"5000"]));
    bench.machine.stall_after_time(300 * MS);
    joins(&mut bench, "third");
    assert!(end_ms(&bench, "first") >= 5000, "{}", end_ms(&bench, "first"));
    assert!(bench.left_ms() >= 5000, "{}", bench.left_ms());
}

/// A lock key that outlasts all shares would lengthen each of them in the next script.
#[test]
fn shortened_share_stays_short() {
    for stall_ms in 0..20 {
        let mut bench = Bench::new();
        joins(&mut bench, "first");
        bench.machine.set_time(START + 10 * MS);
        joins(&mut bench, "second");
        bench.machine.stall_after_time(stall_ms * MS);
        bench.run(Command::Extend {
            token: Share::READER.token("second"),
            expiry: Duration::from_millis(100),
            seen_end: None,
            fence: None,
        });
        joins(&mut bench, "third");
        assert!(end_ms(&bench, "second") < LEASE_MS / 2, "after a stall of {stall_ms} ms");
    }
}
