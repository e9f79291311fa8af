//! What is left where it should not be.
//!
//! P12: nothing of those that ended and live. P13: at last nothing at all.

use super::{Check, Judge, holder_of, one_way, shown, waiters};
use crate::plan::Weather;
use crate::time::{MILLISECOND, Nanos, SECOND, nanos};
use crate::world::World;
use crate::world::peers::is_era;
use std::sync::Arc;

/// The queue is kept for two minutes, the last fence for ten after the lease.
const KEPT: Nanos = 12 * 60 * SECOND;
/// The background asks again after a second at most, as long as it gets no reply.
const LONGEST_PAUSE: Nanos = SECOND;

impl Judge {
    /// An acquisition, or the guard that came of it, has ended and was not leaked.
    pub(crate) fn should_be_given_back(&mut self, world: &World, key: usize, token: &Arc<str>) {
        self.look_for_orphan(world, key, token.clone(), world.now, world.now);
    }

    /// The lock went to an acquisition that has ended: its process has to notice.
    pub(super) fn granted_late(&mut self, world: &World, key: usize, holder: &[u8]) {
        let ended =
            std::str::from_utf8(holder).ok().and_then(|token| self.ended.get_key_value(token));
        if let Some((token, (_, since, _))) = ended.map(|(token, ended)| (token.clone(), *ended)) {
            self.landed.insert(token.clone(), world.now);
            self.look_for_orphan(world, key, token, since.min(world.now), world.now);
        }
    }

    fn look_for_orphan(
        &mut self,
        world: &World,
        key: usize,
        token: Arc<str>,
        ended: Nanos,
        from: Nanos,
    ) {
        let allowed = match world.plan.weather {
            Weather::Calm => 8 * one_way(world) + 10 * MILLISECOND,
            // The background looks again after pauses that double: each is about as long as all
            // before it.
            Weather::Late => 3 * SECOND / 2 + (from - ended) * 6 / 5 + 8 * one_way(world),
            // In doubt the background looks again after ever longer pauses, as long as the time
            // that has passed.
            _ => 3 * LONGEST_PAUSE + 2 * (from - ended) + 4 * one_way(world),
        };
        self.at(world, from + allowed, Check::Orphan { key, token, from });
    }

    /// Nobody gives this lock back. An early request that comes late may take it once more.
    pub(crate) fn may_come_back(&mut self, token: Arc<str>) {
        self.late.insert(token);
    }

    /// Looks whether a lock was given back.
    pub(crate) fn find_orphan(&mut self, world: &World, key: usize, token: &Arc<str>, from: Nanos) {
        let Some((process, ended, _)) = self.ended.get(token).copied() else { return };
        // It came back later, and is looked for later.
        if self.landed.get(token).is_some_and(|landed| *landed > from) {
            return;
        }
        let it = &world.processes[process];
        if !it.is_alive || !self.remembers || self.late.contains(token) {
            return;
        }
        world.server().look(world.now);
        if holder_of(world, &world.keys[key]).as_deref() != Some(token.as_bytes()) {
            return;
        }
        let able = it.able_since.max(world.server().able_since);
        if able > ended && !matches!(world.plan.weather, Weather::Calm | Weather::Late) {
            // Faults may have held it up: no bound is promised then but the end of the lease.
            return;
        }
        let text = format!("{token} ended at {} and still has key{key}", shown(ended));
        self.accuse(world, "P12 (nothing is left over)", &text);
    }

    /// Everything that was under way has ended; the process `busy` still does something.
    pub(crate) fn search(&mut self, world: &World, busy: Option<usize>) {
        self.count_requests(world);
        for (number, process) in world.processes.iter().enumerate().filter(|(_, it)| it.is_alive) {
            if process.at_work > 0 {
                let text = format!("{} workers of p{number} never finished", process.at_work);
                return self.accuse(world, "P5 (every wait ends)", &text);
            }
            // A server that did not answer for long may still hand the lock to somebody who has
            // left the queue. The background ends only when nothing is owed, so what is owed now
            // came in after its end. The lease is short.
            let background = &process.inbox.background;
            let is_idle =
                process.inbox.is_empty() && (background.is_idle() || background.owed() > 0);
            if !is_idle || busy == Some(number) {
                let text = format!("p{number} has something left to do");
                return self.accuse(world, "P12 (nothing is left over)", &text);
            }
        }
        let mut later = world.now + world.server().set_back_us * 1000;
        later += nanos(world.plan.longest_expiry) * 102 / 100 + 10 * MILLISECOND;
        world.server().look(later);
        if self.remembers {
            self.search_the_queues(world);
        }
        later += KEPT + KEPT / 50;
        let voters = &world.servers[..world.plan.peers];
        let servers = voters.iter().chain((voters.is_empty()).then(|| world.server()));
        let mut left = servers.flat_map(|server| {
            server.look(later);
            server.machine.keys()
        });
        // Era records outlive all locks.
        if let Some(key) = left.find(|key| !is_era(key)) {
            let text = format!("{:?} is still there", String::from_utf8_lossy(&key));
            self.accuse(world, "P13 (nothing lives forever)", &text);
        }
    }

    /// Entries of the dead stay for as long as the queue does; the living take theirs out.
    fn search_the_queues(&mut self, world: &World) {
        for keys in world.keys.clone() {
            if let Some(holder) = holder_of(world, &keys) {
                let holder = String::from_utf8_lossy(&holder);
                let text = format!("{holder} still holds {}", keys.lock);
                self.accuse(world, "P13 (nothing lives forever)", &text);
            }
            let machine = &world.server().machine;
            let queue = machine.members(keys.queue());
            let queue = waiters(world, &queue, &machine.members(keys.seen()));
            if let Some((waiter, _)) =
                queue.iter().find(|(waiter, _)| self.is_leak(world, &waiter.token))
            {
                let text = format!("{} is still in the queue of {}", waiter.token, keys.lock);
                self.accuse(world, "P12 (nothing is left over)", &text);
            }
        }
    }

    /// Whether a living process should have taken this entry out.
    fn is_leak(&self, world: &World, token: &str) -> bool {
        let owner = self.ended.get(token).map(|(process, ..)| &world.processes[*process]);
        let is_tidy = owner.is_some_and(|it| it.is_alive && it.inbox.background.given_up() == 0);
        let is_tidy = is_tidy && !self.is_unordered;
        is_tidy && !self.late.contains(token)
    }
}
