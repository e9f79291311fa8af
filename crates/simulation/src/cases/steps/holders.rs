//! Cases about which holder keeps a lock on a server with stale data.

use super::{Case, LONGEST, Steps};
use redismutex_core::Fence;
use redismutex_core::protocol::settling::Confirmed;
use redismutex_core::protocol::{Command, Script};
use redismutex_testkit::Replication;

pub(super) const CASES: &[(&str, Case)] = &[
    ("a replica confirms a lease", renews_by_a_write),
    ("an earlier holder takes the lock from a later one", compares_fences),
    ("a release shuts out the next holder", restores_after_earlier_release),
    ("a release by a stranger shuts out the holder", restores_after_foreign_release),
    ("a holder loses its own record when the pause ends", restores_own_record),
];

impl Steps {
    /// Fails over while "first" holds the lock. Returns the new replication id and the fence.
    fn fails_over_with_holder(&mut self) -> (String, u64) {
        let (_, fence) = self.begins();
        self.fails_over();
        (self.settles("", Confirmed::NotNeeded), fence.map_or(1, u64::from))
    }
}

/// A renewal must fail on a replica, so it must always write, even if the lease would not grow.
fn renews_by_a_write(steps: &mut Steps) -> bool {
    steps.begins();
    let demoted = Replication { is_primary: false, ..Replication::default() };
    steps.server.machine.set_replication(demoted);
    let shorter = Command::Renew { token: "first".into(), expiry: LONGEST / 2 };
    steps.run(Script::Renew, shorter).is_none()
}

fn compares_fences(steps: &mut Steps) -> bool {
    let (history, fence) = steps.fails_over_with_holder();
    !steps.restores("earlier", Fence(fence - 1), &history)
}

/// The release of "first" is a retry: the old primary had already handed the lock to "second".
fn restores_after_earlier_release(steps: &mut Steps) -> bool {
    let (history, fence) = steps.fails_over_with_holder();
    steps.releases("first") && steps.restores("second", Fence(fence + 1), &history)
}

/// The lock record of "first" is stale, and only the grant record shows that "third" came later.
fn restores_after_foreign_release(steps: &mut Steps) -> bool {
    let (history, fence) = steps.fails_over_with_holder();
    !steps.releases("second") && steps.restores("third", Fence(fence + 2), &history)
}

/// The holder tries to restore its lock, unaware that the server's failover pause is over.
fn restores_own_record(steps: &mut Steps) -> bool {
    let (history, fence) = steps.begins();
    fence.is_some_and(|fence| steps.restores("first", fence, &history))
}
