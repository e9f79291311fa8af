//! Checks what becomes of subscribed waiters after their block time.
//!
//! P5: a vanished host gets no lock then. P11: no waiter is skipped before.

use super::{Judge, one_way, seconds};
use crate::plan::FaultMix;
use crate::time::{Nanos, SECOND, nanos};
use crate::world::World;
use redismutex_core::Settings;
use redismutex_core::protocol::{Waiter, flight};
use std::sync::Arc;

/// The end of one wait.
pub(super) struct BlockTime {
    end: Nanos,
    process: usize,
    settings: Settings,
}

impl BlockTime {
    /// Whether `waiter` is a first entry that a dead process has left. Such an entry is overdue
    /// after 2 s, and only it asks for more than the handed lease.
    fn is_abandoned(&self, world: &World, waiter: &Waiter) -> bool {
        self.settings.hands_expiry_at_first
            && waiter.expiry > self.settings.handed_lease()
            && !world.processes[self.process].is_alive
    }
}

/// Whether the block time in a waiter's id ended over a second ago, counted from `ticket`.
pub(super) fn is_overdue(world: &World, waiter: &Waiter, ticket: f64) -> bool {
    let (limit, now_us) = (waiter.id / 10u64.pow(14), world.server().script_us(world.now));
    limit > 0 && now_us > ticket as u64 + (limit + 1) * 1_000_000
}

impl Judge {
    /// Records when a wait ends by true time, so that the checks do not rely on the waiter's id.
    pub(super) fn note_block_time(
        &mut self,
        world: &World,
        process: usize,
        token: &Arc<str>,
        settings: &Settings,
    ) {
        // A flight that has followed another caller queues late, with its whole block time.
        if world.plan.fault_mix == FaultMix::Vanishing && !flight::is_token(token) {
            let (end, settings) = (world.now + nanos(settings.wait.block_time), settings.clone());
            self.block_time_ends.insert(token.clone(), BlockTime { end, process, settings });
        }
    }

    /// Checks the block times of the waiter that gets a lock, and of those that were ahead of it.
    pub(super) fn check_block_times(
        &mut self,
        world: &World,
        queue: &[(Waiter, bool)],
        holder: &[u8],
    ) {
        for (waiter, is_alive) in queue {
            let is_holder = waiter.token.as_bytes() == holder;
            if let Some(channel) = &waiter.channel
                && let Some(block_time) = self.block_time_ends.get(&*waiter.token)
                && world.server().machine.listeners(channel.as_bytes()) > 0
            {
                let is_skipped = !is_alive && !is_holder;
                self.tally.overdue += u64::from(is_skipped);
                let (end, is_abandoned) = (block_time.end, block_time.is_abandoned(world, waiter));
                if is_skipped && world.now < end && !is_abandoned {
                    let text = format!("{} was skipped within its block time", waiter.token);
                    self.report(world, "P11 (first come, first served)", &text);
                }
                let late = world.now.saturating_sub(end);
                if is_holder && late > latest_grant(world) {
                    let text = format!("{} got the lock {} too late", waiter.token, seconds(late));
                    self.report(world, "P5 (a vanished host is passed over)", &text);
                }
            }
            if is_holder {
                break;
            }
        }
    }
}

/// How long after its block time a waiter may get a lock: a second each for rounding and grace, 1 %
/// of the longest block time for drift, and the messages before it was queued.
fn latest_grant(world: &World) -> Nanos {
    2 * SECOND + SECOND / 5 + 8 * one_way(world)
}
