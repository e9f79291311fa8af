//! Checks that free locks meet no needless pause (P10): neither after a failover that was proved
//! lossless, nor at a server that has neither restarted nor failed over.
//!
//! The second check applies without `acknowledged_by`, once the server is no longer young.

use super::Judge;
use crate::plan::Plan;
use crate::time::{MILLISECOND, Nanos, SECOND, ms, nanos};
use crate::world::World;
use redismutex_core::protocol::failover::ERA;
use redismutex_testkit::Reply;

pub(crate) const NO_NEEDLESS_PAUSE: &str = "P10 (a proved failover costs no pause)";
const NO_PAUSE_WITHOUT_CAUSE: &str = "P10 (only a restart or a failover causes a pause)";
/// What a client without `acknowledged_by` adds to any pause of a promoted server behind one
/// address, also to the one that a proof has left.
const ADDRESS_MOVE_US: u64 = 10_000_000;
/// The last digits of `since` in the era record of a wait at a young server.
const RECORDED_WAIT_SUFFIX: &[u8] = b"999999";

impl Judge {
    /// Checks the servers that still run as they have begun. Only a young one may record its wait.
    /// With `acknowledged_by`, the first lock begins a pause whenever it comes.
    pub(super) fn check_causes_of_pauses(&mut self, world: &World) {
        let plan = &world.plan;
        for server in world.servers.iter().filter(|it| !it.may_pause && it.began_pause_at > 0) {
            let old_from = if plan.starts_young { longest_youth(plan) } else { 0 };
            let has_replicas = plan.acknowledged_by > 0 || plan.mixes_replicas();
            if server.began_pause_at > old_from && !has_replicas && plan.without.is_none() {
                let text = format!("server {} has begun a pause", server.number + 1);
                self.report(world, NO_PAUSE_WITHOUT_CAUSE, &text);
            }
        }
    }

    /// Checks the primary's reply to an acquire. After a proof, it may report only a pause that the
    /// previous primary had not finished, or the wait after its own start.
    pub(super) fn check_pause(&mut self, world: &World, reply: &Reply) {
        let [_, _, _, _, Reply::Int(left @ 1..)] = reply.parts() else { return };
        let server = world.server();
        let is_proved = server.proved == Some(server.machine.replication().history);
        let declared_ms = world.plan.longest_lease().map_or(0, |it| it.as_millis() as u64);
        let end_of = |record| latest_end_us(record, declared_ms);
        let Some(end_us) = server.former_era.as_deref().and_then(end_of) else { return };
        let has_plain_client = world.plan.is_behind_address && world.plan.mixes_replicas();
        let end_us = end_us + if has_plain_client { ADDRESS_MOVE_US } else { 0 };
        let is_needless = is_proved
            && end_us < server.script_us(world.now)
            && !is_wait_after_start(world, left.unsigned_abs());
        if is_needless && world.plan.without.is_none() {
            let text = format!("the server pauses for {:?} more", ms(left.unsigned_abs()));
            self.report(world, NO_NEEDLESS_PAUSE, &text);
        }
    }
}

/// For how long a server can be young: a second more than the longest horizon, and two for the
/// rounding of the horizon and of the uptime.
fn longest_youth(plan: &Plan) -> Nanos {
    (nanos(plan.longest_pause().max(plan.longest_expiry)) + 3 * SECOND) * 102 / 100
}

/// Whether the primary's pause is a recorded wait, whose `left_ms` end while the primary is young.
fn is_wait_after_start(world: &World, left_ms: u64) -> bool {
    let server = world.server();
    let Some(started_at) = server.started_at.get() else { return false };
    let Some((record, _)) = server.machine.peek(ERA) else { return false };
    let since = record.split(|byte| *byte == b' ').nth(2).unwrap_or_default();
    let old_from = started_at.saturating_add(longest_youth(&world.plan));
    since.ends_with(RECORDED_WAIT_SUFFIX) && world.now + left_ms * MILLISECOND <= old_from
}

/// The latest end of the pause in an era record. In state 2 there is no pause yet, but a client may
/// start one for as long as the longest lease. A pause that a client with a shorter `longest_lease`
/// has begun must be lengthened to the `declared_ms` of the others.
fn latest_end_us(record: &[u8], declared_ms: u64) -> Option<u64> {
    let words = std::str::from_utf8(record).ok()?.split(' ').skip(1);
    let numbers: Vec<u64> = words.map(|word| word.parse().ok()).collect::<Option<_>>()?;
    let [over, since, longest_ms, state] = numbers[..] else { return None };
    Some(match state {
        2 => since + 2_000 * (longest_ms.max(declared_ms) + 1),
        _ if longest_ms < declared_ms => over.max(since + 1_000 * (declared_ms + 1)),
        _ => over,
    })
}
