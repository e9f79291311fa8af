//! Checks for leftover state.
//!
//! P12: a live process leaves nothing behind from a finished acquisition. P13: every key expires
//! eventually. The exception is a lasting record of `once` at a server that evicts, and no
//! simulated server does.

use super::{Judge, ScheduledCheck, holder_of, is_holder, one_way, seconds, waiters};
use crate::plan::FaultMix;
use crate::time::{MILLISECOND, Nanos, SECOND, nanos};
use crate::world::World;
use crate::world::peers::is_era;
use std::sync::Arc;

/// Every key expires within this time: the queue after four minutes, and the last fence ten minutes
/// after its lease.
const LONGEST_TTL: Nanos = 12 * 60 * SECOND;
/// How long a primary remembers that it was cut off from its replicas.
const CUT_TTL: Nanos = 3600 * SECOND;
/// How long an invalidation is remembered for a computation that it has overtaken.
const OVERTAKEN_TTL: Nanos = 24 * 3600 * SECOND;
/// The longest backoff between unanswered background releases.
const LONGEST_PAUSE: Nanos = SECOND;

impl Judge {
    /// Schedules a check that the server soon stops storing `token` as the holder of the lock.
    pub(crate) fn expect_release(&mut self, world: &World, key: usize, token: &Arc<str>) {
        self.schedule_orphan_check(world, key, token.clone(), world.now);
    }

    /// If `holder` is an acquisition that has already ended, schedules a check that its process
    /// releases this late grant.
    pub(super) fn granted_late(&mut self, world: &World, key: usize, holder: &[u8]) {
        let ended =
            std::str::from_utf8(holder).ok().and_then(|token| self.ended.get_key_value(token));
        if let Some((token, (_, since, _))) = ended.map(|(token, ended)| (token.clone(), *ended)) {
            self.landed.insert(token.clone(), world.now);
            self.schedule_orphan_check(world, key, token, since.min(world.now));
        }
    }

    fn schedule_orphan_check(&mut self, world: &World, key: usize, token: Arc<str>, ended: Nanos) {
        let from = world.now;
        let allowed = match world.plan.fault_mix {
            FaultMix::Calm => 8 * one_way(world) + 10 * MILLISECOND,
            // The backoff doubles, so each pause is about as long as all earlier pauses together.
            FaultMix::Late => 3 * SECOND / 2 + (from - ended) * 6 / 5 + 8 * one_way(world),
            // While an unanswered request may still run, the backoff grows with the elapsed time.
            _ => 3 * LONGEST_PAUSE + 2 * (from - ended) + 4 * one_way(world),
        };
        self.schedule(world, from + allowed, ScheduledCheck::Orphan { key, token, from });
    }

    /// Exempts `token` from the leftover checks, because no process will release its lock.
    pub(crate) fn exempt(&mut self, token: Arc<str>) {
        self.late.insert(token);
    }

    /// Checks that the token no longer holds the lock.
    pub(crate) fn check_orphan(
        &mut self,
        world: &World,
        key: usize,
        token: &Arc<str>,
        from: Nanos,
    ) {
        let Some((process, ended, _)) = self.ended.get(token).copied() else { return };
        // If the token was granted the lock again, a later check covers that grant.
        if self.landed.get(token).is_some_and(|landed| *landed > from) {
            return;
        }
        let it = &world.processes[process];
        if !it.is_alive || !self.keeps_data || self.late.contains(token) {
            return;
        }
        world.server().set_time(world.now);
        if !is_holder(world, &world.keys[key], token) {
            return;
        }
        let able = it.reachable_since.max(world.server().reachable_since);
        if able > ended && !matches!(world.plan.fault_mix, FaultMix::Calm | FaultMix::Late) {
            // A fault may have delayed the release. Then only the end of the lease is promised.
            return;
        }
        let text = format!("{token} ended at {} and still has key{key}", seconds(ended));
        self.report(world, "P12 (nothing is left over)", &text);
    }

    /// Runs the checks at the end of the work.
    pub(crate) fn check_end(&mut self, world: &World) {
        self.check_request_count(world);
        self.check_processes(world, None);
        self.check_keys(world);
        world.servers.iter().for_each(|server| server.set_time(world.now));
    }

    /// Checks that each live process has finished its work. `busy` is one that still has tasks.
    pub(crate) fn check_processes(&mut self, world: &World, busy: Option<usize>) {
        for (number, process) in world.processes.iter().enumerate().filter(|(_, it)| it.is_alive) {
            if process.active_workers > 0 {
                let text =
                    format!("{} workers of p{number} never finished", process.active_workers);
                return self.report(world, "P5 (every wait ends)", &text);
            }
            // Tolerate pending releases, because a slow server may hand the lock to a departed
            // waiter after the watchdog has ended. The watchdog finishes all earlier releases
            // before it ends, and the leases of such late grants are short.
            let background = &process.inbox.background;
            let is_idle = process.inbox.is_empty()
                && (background.is_idle() || background.pending_releases() > 0);
            if !is_idle || busy == Some(number) {
                let text = format!("p{number} still has pending work");
                return self.report(world, "P12 (nothing is left over)", &text);
            }
        }
    }

    /// Looks ahead to the times at which the leases, and then all keys, must have expired.
    fn check_keys(&mut self, world: &World) {
        let mut later = world.now + world.server().set_back_us * 1000;
        later += nanos(world.plan.longest_expiry) * 102 / 100 + 10 * MILLISECOND;
        world.server().set_time(later);
        if self.keeps_data {
            self.check_queues(world);
        }
        let longest_ttl = match world.server().machine.peek(b"redismutex:{0}:cut") {
            _ if world.plan.has_flights => OVERTAKEN_TTL,
            Some(_) => CUT_TTL,
            None => LONGEST_TTL,
        };
        later += longest_ttl + longest_ttl / 50;
        let voters = &world.servers[..world.plan.peers];
        let servers = voters.iter().chain((voters.is_empty()).then(|| world.server()));
        let mut left = servers.flat_map(|server| {
            server.set_time(later);
            server.machine.keys()
        });
        // Ignore a server's failover state, which lasts for 400 days.
        let is_beside_era = |key: &[u8]| {
            [&b"}:lineage"[..], b"}:inherited", b"}:leases"].iter().any(|it| key.ends_with(it))
        };
        if let Some(key) = left.find(|key| !is_era(key) && !is_beside_era(key)) {
            let text = format!("{:?} is still there", String::from_utf8_lossy(&key));
            self.report(world, "P13 (nothing lives forever)", &text);
        }
    }

    /// Checks that no lock is held, and that no live process has left a queue entry. Entries of
    /// crashed processes may stay until the queue expires.
    fn check_queues(&mut self, world: &World) {
        for keys in world.keys.clone() {
            if let Some(holder) = holder_of(world, &keys) {
                let holder = String::from_utf8_lossy(&holder);
                let text = format!("{holder} still holds {}", keys.lock);
                self.report(world, "P13 (nothing lives forever)", &text);
            }
            let machine = &world.server().machine;
            let (queue, seen) = (machine.members(keys.queue()), machine.members(keys.seen()));
            if let Some((waiter, _)) =
                waiters(world, &queue, &seen).find(|(waiter, _)| self.is_leak(world, &waiter.token))
            {
                let text = format!("{} is still in the queue of {}", waiter.token, keys.lock);
                self.report(world, "P12 (nothing is left over)", &text);
            }
        }
    }

    /// Whether a live process should have removed this queue entry.
    fn is_leak(&self, world: &World, token: &str) -> bool {
        let owner = self.ended.get(token).map(|(process, ..)| &world.processes[*process]);
        let is_tidy = owner.is_some_and(|it| it.is_alive && it.inbox.background.given_up() == 0);
        let is_tidy = is_tidy && !self.is_unordered;
        is_tidy && !self.late.contains(token)
    }
}
