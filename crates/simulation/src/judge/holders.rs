//! Checks the guards against each other and against the server's records.
//!
//! P1, P15: a valid mutex is alone, the permits of valid shares are within the limit of each, and
//! the server has the token of every valid guard.
//! P2: no expired guard is returned. P4: a loss is reported at the deadline. P9: `max_hold` ends
//! all renewals. P7: the result of a release is true.

use super::shares::may_hold_together;
use super::{Guard, Judge, ScheduledCheck, holder_of, is_holder, one_way};
use crate::plan::FaultMix;
use crate::time::{MILLISECOND, Nanos, SECOND, nanos};
use crate::world::World;
use crate::world::server::Server;
use redismutex_core::machine::{LossReason, ReleaseOutcome};
use redismutex_core::protocol::Share;
use std::time::Duration;

/// A loss must be reported within this time after the deadline. The timer needs much less.
const REPORTED_WITHIN: Nanos = MILLISECOND;
/// After this many lease lengths, a holder's renewals must have won the vote of every server.
const RENEWED_OFTEN: Nanos = 2;

/// A guard that the judge watches for as long as it is held.
pub(super) struct TrackedGuard {
    acquired_at: Nanos,
    /// The time of the last extension, or of the grant.
    extended_at: Nanos,
    pub(super) process: usize,
    /// The index in `World::keys`.
    pub(super) key: usize,
    pub(super) guard: Guard,
    /// The end of `max_hold`.
    hold_until: Nanos,
}

impl Judge {
    /// Checks a newly acquired guard, and starts to track it.
    pub(crate) fn on_acquired(
        &mut self,
        world: &World,
        process: usize,
        key: usize,
        guard: Guard,
        max_hold: Option<Duration>,
    ) {
        let number = world.unique();
        // Allow 1 % more, because the clock of the process may be slow.
        let hold_until =
            max_hold.map_or(Nanos::MAX, |longest| world.now + nanos(longest) * 101 / 100 + 1);
        let (acquired_at, extended_at) = (world.now, world.now);
        let holder = TrackedGuard {
            acquired_at,
            extended_at,
            process,
            key,
            guard: guard.clone(),
            hold_until,
        };
        world.note(|_| {
            format!("p{process} holds key{key} as {}, fence {:?}", guard.token(), guard.fence())
        });
        self.holders.retain(|_, holder| holder.guard.is_held());
        let is_valid_now = is_valid(world, &holder);
        if is_of_library(world, &guard) && guard.fence().is_none() && !Self::may_lack_fence(world) {
            let text = format!("{} has no fence", guard.token());
            self.report(world, "P8 (fences grow)", &text);
        }
        if is_of_library(world, &guard) && !is_valid_now {
            let text = format!("{} was returned after its deadline", guard.token());
            self.report(world, "P2 (a lease counts from before its request)", &text);
        }
        let is_exempt = world.plan.is_outsider(process);
        let is_long = world.plan.longest_lease().is_some_and(|it| guard.expiry() > Some(it));
        self.tally.outsider_acquisitions += u64::from(is_exempt);
        self.tally.long_acquisitions += u64::from(is_long);
        // A guard never becomes valid again, so the permits in use grow only here.
        let others = self.holders.values().filter(|it| it.key == key && is_valid(world, it));
        let mut valid: Vec<_> = others.map(|it| it.guard.token().clone()).collect();
        if Share::of_token(guard.token()).is_some() {
            self.tally.shares += 1;
            self.tally.joined += u64::from(!valid.is_empty());
        }
        valid.extend(is_valid_now.then(|| guard.token().clone()));
        self.holders.insert(number, holder);
        self.update_gaps(world);
        if !may_hold_together(valid.iter().map(|token| token.as_bytes())) {
            let count = valid.len();
            let gap = valid.iter().find_map(|token| self.gaps.excused.get(token).copied());
            self.gaps.met = self.gaps.met.or(gap);
            if gap.is_some() {
                self.gaps.rivals.extend(valid.iter().cloned());
            }
            valid.retain(|token| !self.is_excused(token));
            self.tally.excused_overlaps += u64::from(valid.len() < count);
        }
        let tokens = valid.iter().map(|token| token.as_bytes());
        if self.is_exclusive && !is_exempt && !may_hold_together(tokens) {
            let text = format!("{valid:?} are valid at once on key{key}");
            self.report(world, Self::exclusion_promise(&world.plan), &text);
        }
        self.check_record(world, number, "gets a guard");
        let end = world.processes[process].clock.when(guard.deadline());
        self.schedule(world, end.saturating_sub(1), ScheduledCheck::Audit { holder: number });
    }

    /// Checks that a successful `acquire_all` has one valid guard for each `wanted` key.
    pub(crate) fn on_acquired_all(
        &mut self,
        world: &World,
        process: usize,
        wanted: &[usize],
        guards: &[(usize, Guard)],
    ) {
        self.tally.several_keys += u64::from(guards.len() > 1);
        let valid = || guards.iter().filter(|(_, guard)| guard.is_valid(world.clock(process)));
        if wanted.iter().any(|key| valid().filter(|(held, _)| held == key).count() != 1) {
            let text = format!("p{process} has not one valid guard for each of {wanted:?}");
            self.report(world, "P2 (all keys or none)", &text);
        }
    }

    pub(crate) fn on_extend(&mut self, world: &World, key: usize, token: &str, length: Duration) {
        self.tally.extensions += 1;
        self.record_interval(world, key, length);
        let now = world.now;
        let mut holders = self.holders.values_mut();
        if let Some(holder) = holders.find(|it| **it.guard.token() == *token) {
            holder.extended_at = now;
        }
    }

    /// Checks that the guard was not told that its lock was taken away, if the run promises that.
    pub(crate) fn on_release_start(&mut self, world: &World, process: usize, guard: &Guard) {
        let mut holders = self.holders.values();
        if let Some(holder) = holders.find(|it| it.guard.token() == guard.token()) {
            if world.plan.has_denials() {
                self.denials.releasing.insert(guard.token().clone(), (process, holder.key));
            }
            self.add_allowance(world, holder.key, holder.acquired_at);
        }
        let is_taken = guard.loss(world.clock(process)) == Some(LossReason::TakenAway);
        if is_taken && self.keeps_lock(world, process, guard.token()) {
            let text = format!("{} was reported as lost within its lease", guard.token());
            self.report(world, "P16 (a living holder keeps its lock)", &text);
        }
    }

    /// Whether the run promises that this process keeps a lock that the server has forgotten.
    pub(super) fn keeps_lock(&self, world: &World, process: usize, token: &str) -> bool {
        let is_excused = self.is_excused(token)
            || self.cannot_restore(token)
            || self.gaps.rivals.contains(token);
        self.restores_locks && !world.plan.is_outsider(process) && !is_excused
    }

    /// If guard `number` is valid, checks that the server stores its token under the lock's key.
    fn check_record(&mut self, world: &World, number: u64, when: &str) {
        let Some(holder) = self.holders.get(&number).filter(|it| is_valid(world, it)) else {
            return;
        };
        if !self.keeps_data {
            return;
        }
        world.server().set_time(world.now);
        if !is_holder(world, &world.keys[holder.key], holder.guard.token()) {
            let owner = holder_of(world, &world.keys[holder.key]);
            let recorded = owner.map(String::from_utf8_lossy_owned);
            let TrackedGuard { process, guard, key, .. } = holder;
            let token = guard.token();
            let text = format!(
                "p{process} {when} as {token}, but the server's record of key{key} is {recorded:?}"
            );
            self.report(world, "P1 (the server lets go first)", &text);
        }
    }

    pub(crate) fn audit(&mut self, world: &World, number: u64) {
        let Some(holder) = self.holders.get(&number) else { return };
        if !holder.guard.is_held() {
            self.holders.remove(&number);
            return;
        }
        let process = &world.processes[holder.process];
        let end = process.clock.when(holder.guard.deadline());
        let able = end.max(process.paused_until) + REPORTED_WITHIN;
        // Bare tokens and the foreign client's guards have no deadline timer. A timed lock does not
        // report its loss either.
        let is_timed = self.timed.contains_key(holder.guard.token());
        let has_timer = is_of_library(world, &holder.guard) && !is_timed;
        if world.now.min(end) > holder.hold_until {
            let text = format!("{} is held for longer than max_hold", holder.guard.token());
            self.report(world, "P9 (no renewal after the end)", &text);
        } else if world.now < end {
            self.check_record(world, number, "has a valid guard just before its deadline");
            self.check_votes(world, number);
            let next = if end > world.now + 1 { end - 1 } else { able };
            self.schedule(world, next, ScheduledCheck::Audit { holder: number });
        } else if world.now < able {
            self.schedule(world, able, ScheduledCheck::Audit { holder: number });
        } else if has_timer
            && process.is_alive
            && holder.guard.loss(process.clock.read(world.now)).is_none()
        {
            let text = format!(
                "p{} was not notified that {} is lost",
                holder.process,
                holder.guard.token()
            );
            self.report(world, "P4 (loss is told in time)", &text);
        }
    }

    /// Checks that the holder has the vote of every server (P14). Without faults, one of its
    /// renewals must have reached each server while the lock was free there.
    fn check_votes(&mut self, world: &World, number: u64) {
        let Some(holder) = self.holders.get(&number).filter(|it| is_valid(world, it)) else {
            return;
        };
        let Some(expiry) = holder.guard.expiry().map(nanos) else { return };
        // Skip short leases, whose record may expire while the renewal is in flight.
        let is_short = expiry < 2 * one_way(world);
        // Allow an extra second, because the watchdog may have to connect first.
        let in_time = |since| since + RENEWED_OFTEN * expiry + SECOND < world.now;
        if is_short
            || !in_time(holder.extended_at)
            || world.plan.late_turns > 0.0
            || world.tally.faults() > 0
            || world.plan.fault_mix != FaultMix::Quorum
        {
            return;
        }
        let lock = world.keys[holder.key].lock.as_bytes();
        world.servers.iter().for_each(|server| server.set_time(world.now));
        let lacks_it = |server: &&Server| {
            in_time(server.cut_off_from.1) && server.machine.peek(lock).is_none()
        };
        if let Some(server) = world.servers.iter().find(lacks_it) {
            let text = format!(
                "{} never got the vote of server {}",
                holder.guard.token(),
                server.number + 1
            );
            self.report(world, "P14 (a majority decides)", &text);
        }
    }

    /// Checks all guards of a key after a request has run.
    pub(super) fn check_records(&mut self, world: &World, key: usize) {
        let of_key = self.holders.iter().filter(|(_, holder)| holder.key == key);
        for number in of_key.map(|(number, _)| *number).collect::<Vec<_>>() {
            self.check_record(world, number, "still has a valid guard");
        }
    }

    /// Checks the result of a release against what the server did.
    pub(crate) fn on_released(
        &mut self,
        world: &World,
        process: usize,
        token: &str,
        in_lease: bool,
        outcome: &ReleaseOutcome,
    ) {
        world.note(|_| format!("p{process} has released {token}: {outcome:?}"));
        let is_released = self.released_tokens.contains(token.as_bytes());
        self.denials.releasing.remove(token);

        let must_keep =
            self.keeps_lock(world, process, token) && !Self::is_release_excused(world, token);
        match outcome {
            ReleaseOutcome::Lost(_) if in_lease && must_keep => {
                let text = format!("{token} could not be released within its lease");
                self.report(world, "P16 (a living holder keeps its lock)", &text);
            }
            _ if !self.keeps_data => {}
            ReleaseOutcome::Released if !is_released => {
                let text =
                    format!("{token} was reported as released, but the server never released it");
                self.report(world, "P7 (a release tells the truth)", &text);
            }
            ReleaseOutcome::Lost(_) if in_lease => {
                let text = format!("{token} was reported as lost within its lease");
                self.report(world, "P7 (a release tells the truth)", &text);
            }
            _ => {}
        }
    }
}

/// Whether a guard is neither a bare token nor the foreign client's. Those have no fence, but a
/// denial may take that from any guard. No run with a denial has a foreign client.
fn is_of_library(world: &World, guard: &Guard) -> bool {
    guard.fence().is_some() || (world.plan.has_denials() && matches!(guard, Guard::Engine(_)))
}

fn is_valid(world: &World, holder: &TrackedGuard) -> bool {
    world.processes[holder.process].is_alive && holder.guard.is_valid(world.clock(holder.process))
}
