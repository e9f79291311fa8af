//! Reads the holders of a shared lock from the server, and checks that free permits are granted.
//!
//! P10: the first live waiter enters as soon as it fits beside the holders.
//!
//! In about one run of three, and in every run of `cargo xtask slow simulate --shares`, clients
//! take read locks and permits of semaphores beside mutexes, with different weights and limits on
//! the same keys. Shares are adopted, and mutexes are downgraded. This applies to every weather but
//! *quorum*, and to both drivers. Processes with the scripts of the release before shares take only
//! mutexes.
//!
//! Simulated slots move with all keys at once, and no key of a group is evicted. Fixed orders of
//! requests cover a move key by key, a move to a clock that is ahead or behind, and an eviction.
//! Each mutant of the share scripts fails one such case
//! (`every_mutant_of_shares_takes_a_wrong_step`).

use super::{Judge, waiters};
use crate::world::World;
use redismutex_core::protocol::{LockKeys, Share, Waiter};
use std::rc::Rc;

/// A holder of a lock according to the server.
pub(super) struct Holder {
    pub(super) token: Rc<[u8]>,
    /// The last millisecond of its lease, by the server's clock.
    until_ms: u64,
}

/// The holders of a lock, in the order in which their leases end.
pub(super) fn holders_of(world: &World, keys: &LockKeys) -> Vec<Holder> {
    let machine = &world.server().machine;
    let Some((value, until_ms)) = machine.peek(keys.lock.as_bytes()) else { return Vec::new() };
    if !value.starts_with(b"~group:") {
        return vec![Holder { token: value.into(), until_ms: until_ms.unwrap_or(u64::MAX) }];
    }
    let ([shares, _], now_ms) = (keys.of_group(), machine.now_ms());
    let members = machine.members(shares);
    let live = members.iter().filter(|(score, _)| *score >= now_ms as f64);
    live.map(|(score, token)| Holder { token: token.clone(), until_ms: *score as u64 }).collect()
}

pub(super) fn is_holder(world: &World, keys: &LockKeys, token: &str) -> bool {
    holders_of(world, keys).iter().any(|holder| *holder.token == *token.as_bytes())
}

/// Whether these owner tokens may hold one lock at once: a mutex alone, or shares whose permits are
/// within the limit of each.
pub(super) fn may_hold_together<'a>(tokens: impl Iterator<Item = &'a [u8]>) -> bool {
    let share = |token| Share::of_token(std::str::from_utf8(token).ok()?);
    let shares = tokens.map(|token| share(token).unwrap_or(Share { permits: 1, limit: 1 }));
    let (permits, limit) =
        shares.fold((0, u32::MAX), |(sum, least), it| (sum + it.permits, least.min(it.limit)));
    permits <= limit
}

impl Judge {
    /// The first live waiter, in a run that checks when it enters.
    fn first_waiter(&self, world: &World, key: usize) -> Option<Waiter> {
        if !(world.plan.has_shares && self.keeps_data) {
            return None;
        }
        let (keys, machine) = (&world.keys[key], &world.server().machine);
        let (queue, seen) = (machine.members(keys.queue()), machine.members(keys.seen()));
        waiters(world, &queue, &seen).find(|(_, is_alive)| *is_alive).map(|(waiter, _)| waiter)
    }

    /// Before a request, checks for how long the first live waiter has fitted.
    pub(super) fn check_room(&mut self, world: &World, key: usize) {
        if let Some(first) = self.first_waiter(world, key) {
            self.check_room_time(world, key, &first.token);
        }
    }

    /// After a request, records from when the first live waiter fits if no holder renews.
    /// `has_admitted` says that the request had to admit a waiter that fits now.
    pub(super) fn note_room(
        &mut self,
        world: &World,
        key: usize,
        holders: &[Holder],
        has_admitted: bool,
    ) {
        let before = self.records[key].room.take();
        let Some(first) = self.first_waiter(world, key) else { return };
        let token = first.token.as_bytes();
        let fits_without = |expired: &usize| {
            may_hold_together(holders[*expired..].iter().map(|it| &*it.token).chain([token]))
        };
        let expired = (0..holders.len()).find(fits_without).unwrap_or(holders.len());
        let since = match holders[..expired].last() {
            Some(Holder { until_ms: u64::MAX, .. }) => return,
            Some(last) => world.server().when_ms(last.until_ms + 1),
            None if has_admitted => {
                let text = format!("{} fits on key{key} and was not admitted", first.token);
                return self.report(world, "P10 (no lost wake-up)", &text);
            }
            None => before.filter(|it| it.0 == token).map_or(world.now, |it| it.1.min(world.now)),
        };
        self.records[key].room = Some((token.to_vec(), since));
    }
}
