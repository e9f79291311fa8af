//! Cases about settling: when a server pauses its grants after a possible data loss, and how long.

use super::{Case, LONGEST, Steps};
use crate::time::{MILLISECOND, SECOND, ms, nanos};
use redismutex_core::protocol::settling::{Confirmed, ERA, EraScope, settle};
use redismutex_core::protocol::{Gate, Script, era_of, slot_of};
use redismutex_testkit::Replication;

pub(super) const CASES: &[(&str, Case)] = &[
    ("a server settles under the replication id that its client sent", uses_own_replication_id),
    ("a rounded uptime shortens the pause", rounds_its_uptime_down),
    ("the uptime of a service's primary shortens the pause", ignores_uptime_in_a_service),
    ("the uptime of a server with replicas shortens the pause", ignores_uptime_with_replicas),
    ("a slot leaves its pause behind when it moves", settles_in_slot_that_moved),
    ("a server forgets its pause when it gets a slot", settles_in_new_home_slot),
    ("a longer lease does not lengthen the pause", lengthens_its_pause),
    ("old data with a shorter lease shortens the pause", settles_for_declared_lease),
];

fn uses_own_replication_id(steps: &mut Steps) -> bool {
    let (known, _) = steps.begins();
    steps.fails_over();
    steps.settles(&known, Confirmed::NotNeeded);
    steps.now += 2 * nanos(LONGEST);
    steps.acquires("next").is_some()
}

/// The server starts just before a full second, and reports an uptime of one second just after it.
fn rounds_its_uptime_down(steps: &mut Steps) -> bool {
    steps.now = SECOND - steps.server.us(0) * 1000 % SECOND - 50 * MILLISECOND;
    let (known, _) = steps.begins();
    steps.forgets();
    steps.server.set_started(steps.server.us(steps.now));
    steps.now += 100 * MILLISECOND;
    steps.settles(&known, Confirmed::NotNeeded);
    steps.now += nanos(LONGEST) - SECOND / 2;
    steps.acquires("next").is_none()
}

/// A replica restarted as a primary long before the Sentinels chose it, so its uptime is no guide.
fn ignores_uptime_in_a_service(steps: &mut Steps) -> bool {
    steps.now += 10 * nanos(LONGEST);
    steps.send(settle(ERA, LONGEST, "the old primary's", Confirmed::NotNeeded, EraScope::Service));
    steps.acquires("next").is_none()
}

/// The server has a replica, so INFO no longer shows whether the server was recently promoted.
fn ignores_uptime_with_replicas(steps: &mut Steps) -> bool {
    steps.now += 10 * nanos(LONGEST);
    let masked = Replication { replicas: 1, has_backlog: true, ..Replication::default() };
    steps.server.machine.set_replication(masked);
    steps.settles("the old primary's", Confirmed::NotNeeded);
    steps.acquires("next").is_none()
}

/// The slot moves from a settling server to a server with a long uptime.
fn settles_in_slot_that_moved(steps: &mut Steps) -> bool {
    steps.now += 10 * nanos(LONGEST);
    steps.fails_over();
    steps.settles_slot("");
    steps.server.machine.set_replication(Replication::default());
    drop(steps.server.machine.command(&[b"DEL", ERA]));
    steps.settles_slot("");
    steps.acquires_by(Script::Acquire(Gate::Slot), None, "next").is_none()
}

/// A server restarts empty, and then its home slot (the slot with its era record) changes.
fn settles_in_new_home_slot(steps: &mut Steps) -> bool {
    let before = slot_of(ERA) + 1;
    steps.send(settle(
        &era_of(before),
        LONGEST,
        "its last run",
        Confirmed::NotNeeded,
        EraScope::Server,
    ));
    steps.send(settle(ERA, LONGEST, "", Confirmed::NotNeeded, EraScope::Shard(&[before])));
    steps.acquires("next").is_none()
}

/// The era record was lost. The first client asks for a short pause, the second for a long one.
fn lengthens_its_pause(steps: &mut Steps) -> bool {
    steps.fails_over();
    steps.settles_for(ms(10), "", Confirmed::NotNeeded);
    steps.settles("", Confirmed::NotNeeded);
    steps.now += SECOND;
    steps.acquires("next").is_none()
}

/// A client raised the longest lease on the old primary, but that write was not replicated.
fn settles_for_declared_lease(steps: &mut Steps) -> bool {
    steps.settles_for(ms(10), "", Confirmed::NotNeeded);
    steps.fails_over();
    steps.settles("", Confirmed::NotNeeded);
    steps.now += SECOND;
    steps.acquires("next").is_none()
}
