//! Checks how long waits take.
//!
//! P5: every wait ends. P10: a lock does not stay free while a waiter wants it. The bounds are
//! stated in `judge/mod.rs`.

use super::{Judge, holder_of, one_way, seconds};
use crate::plan::FaultMix;
use crate::time::{MILLISECOND, Nanos, SECOND, nanos};
use crate::world::World;
use redismutex_core::Settings;
use redismutex_core::engine::Inbox;
use redismutex_core::protocol::{LockKeys, flight};
use std::sync::Arc;
use std::time::Duration;

/// An acquisition in progress, which the judge watches until it ends.
pub(super) struct TrackedWait {
    pub(super) process: usize,
    pub(super) key: usize,
    pub(super) token: Arc<str>,
    begun: Nanos,
    block_time: Duration,
    has_block_time: bool,
    pub(super) expiry: Duration,
    /// The total pause time of the process when the wait began.
    paused: Nanos,
    /// The number of waiters ahead, according to the last reply.
    ahead: Option<u64>,
    /// The keys that the same call of `acquire_all` holds meanwhile.
    holding: Vec<usize>,
}

/// How long a wait may exceed its block time if no message is delayed.
const UNANSWERED: Nanos = 4 * SECOND;
/// The same among faults: a call whose steps are answered may take five default `reply_timeout`s.
const SLOW_CALL: Nanos = 15 * SECOND;
/// The allowance for scheduling delays: eight polls of a task, each up to a second late.
const TURNS: Nanos = 8 * SECOND;
/// The longest sleep of a waiter.
const LONGEST_SLEEP: Nanos = 60 * SECOND;
/// The longest `delay` of a polling waiter, by a slow clock.
const LONGEST_DELAY: Nanos = SECOND + SECOND / 100;
/// A new waiter checks the lock again within this time.
const FIRST_RETRY: Nanos = 500 * MILLISECOND;
/// The engine keeps cleaning up after an acquisition for its lease plus this time.
const AFTER_LEASE: Duration = Duration::from_millis(500);

/// A call waits at this many young servers.
const MOST_STARTS: u64 = 2;

/// The limit of connection attempts per process and second, which protects a failing server.
const MOST_DIALS: usize = 7;

/// How much later than the first waiter a waiter retries, if `ahead` waiters are before it.
fn stagger(ahead: u64) -> Nanos {
    ahead.min(4) * SECOND / 5 + ahead.saturating_sub(4) * SECOND / 2
}

/// How long the first live waiter may take to notice that a dead holder's lease has ended.
fn longest_takeover(world: &World, ahead: u64) -> Nanos {
    let lease = nanos(world.plan.longest_expiry);
    // Cap `ahead`, because the dead waiters in front all belong to the one crashed process.
    FIRST_RETRY + stagger(ahead.min(4)) + lease / 100 + 8 * one_way(world)
}

impl TrackedWait {
    /// For how long a server can be young for this call: a second more than its horizon, and two
    /// for the rounding of the horizon and of the uptime.
    fn youth(&self, world: &World) -> Nanos {
        (nanos(world.plan.horizon(self.expiry)) + 3 * SECOND) * 102 / 100
    }

    /// How long after the call's start the last server that has started was old.
    fn young_for(&self, world: &World) -> Nanos {
        if !world.plan.fault_mix.forgets_grants() {
            return 0;
        }
        let last_start = world.servers.iter().filter_map(|it| it.started_at.get()).max();
        last_start.map_or(0, |it| it.saturating_add(self.youth(world)).saturating_sub(self.begun))
    }

    /// The most time that may have passed before the block time last began anew.
    fn uncounted(&self, world: &World) -> Nanos {
        let round = nanos(self.block_time) + self.youth(world);
        let is_paused = world.processes[self.process].told_of_pause_until > self.begun;
        let of_pause = if is_paused && !self.has_block_time { round } else { 0 };
        self.young_for(world).min(MOST_STARTS * round) + of_pause
    }
}

impl Judge {
    /// Counts a connection attempt of the engine against [`MOST_DIALS`].
    pub(crate) fn on_connect(&mut self, world: &World, process: usize, inbox: &Arc<Inbox>) {
        if !Arc::ptr_eq(inbox, &world.processes[process].inbox) {
            return;
        }
        if std::mem::replace(&mut self.disruptions, world.disruptions) != world.disruptions {
            self.dials.clear();
        }
        let (now, dials) = (world.now, self.dials.entry(process).or_default());
        dials.push_back(now);
        while dials.front().is_some_and(|dial| dial + SECOND < now) {
            dials.pop_front();
        }
        let count = dials.len();
        self.tally.most_dials = self.tally.most_dials.max(count);
        if count > MOST_DIALS * world.plan.peers.max(1) {
            let text = format!("p{process} has begun to connect {count} times within a second");
            self.report(world, "P5 (no storm of connections)", &text);
        }
    }

    pub(crate) fn on_wait_start(
        &mut self,
        world: &World,
        process: usize,
        key: usize,
        token: &Arc<str>,
        settings: &Settings,
    ) -> u64 {
        let number = world.unique();
        world.note(|_| format!("p{process} wants key{key} as {token}: {settings:?}"));
        self.record_interval(world, key, settings.expiry);
        if !settings.wait.is_try() {
            self.record_interval(world, key, settings.delay());
        }
        self.note_block_time(world, process, token, settings);
        let wait = TrackedWait {
            process,
            key,
            token: token.clone(),
            begun: world.now,
            block_time: settings.wait.block_time,
            has_block_time: !settings.wait.is_default(),
            expiry: settings.expiry,
            paused: world.processes[process].paused,
            ahead: None,
            holding: Vec::new(),
        };
        self.waits.insert(number, wait);
        number
    }

    /// Records the token under which a flight has gone on, after it passed its lock to another.
    pub(crate) fn on_new_token(&mut self, number: u64, token: &Arc<str>) {
        self.waits.entry(number).and_modify(|wait| wait.token = token.clone());
    }

    /// Checks that no chain of waits leads from the key of wait `number` to a key that it holds.
    pub(crate) fn on_wait_holding(&mut self, world: &World, number: u64, holding: Vec<usize>) {
        let Some(wait) = self.waits.get_mut(&number) else { return };
        wait.holding.clone_from(&holding);
        let (token, mut reached) = (wait.token.clone(), vec![wait.key]);
        while let Some(next) = self.waits.values().find(|it| {
            !reached.contains(&it.key) && it.holding.iter().any(|key| reached.contains(key))
        }) {
            reached.push(next.key);
        }
        if holding.iter().any(|key| reached.contains(key)) {
            let text = format!("{token} holds {holding:?}, and its wait depends on {reached:?}");
            self.report(world, "P5 (no deadlock)", &text);
        }
    }

    /// Checks the duration of a wait. `has_returned` is false if the acquisition was cancelled.
    pub(crate) fn on_wait_end(&mut self, world: &World, number: u64, has_returned: bool) {
        self.check_free_time(world, None);
        let Some(wait) = self.waits.remove(&number) else { return };
        self.add_allowance(world, wait.key, wait.begun);
        self.allow_looks(world, wait.young_for(world).min(world.now - wait.begun));
        // Subtract 1 %, because the clock of the process may be fast.
        let until = world.now + nanos(wait.expiry + AFTER_LEASE) / 100 * 99;
        self.ended.insert(wait.token.clone(), (wait.process, world.now, until));
        if !has_returned {
            return;
        }
        let paused = world.processes[wait.process].paused - wait.paused;
        let allowed = nanos(wait.block_time) + paused + wait.uncounted(world);
        let over = (world.now - wait.begun).saturating_sub(allowed);
        self.tally.longest_over = self.tally.longest_over.max(over);
        // Allow 1 % more, because the clock of the process may be slow.
        let slow = nanos(wait.block_time) / 100;
        let turns = if world.plan.late_turns > 0.0 { TURNS } else { SECOND };
        let is_punctual = matches!(world.plan.fault_mix, FaultMix::Calm | FaultMix::Deadly);
        if over > if is_punctual { UNANSWERED } else { SLOW_CALL } + turns + slow {
            let text = format!("{} waited for {} after its block time", wait.token, seconds(over));
            self.report(world, "P5 (every wait ends)", &text);
        }
    }

    /// How long a lock may stay free while a reachable waiter wants it.
    fn longest_free(&self, world: &World) -> Nanos {
        let one_way = one_way(world);
        if world.plan.fault_mix == FaultMix::Calm {
            // Allow time for a busy reply, a subscription, and the request that joins the queue.
            return 8 * one_way + SECOND / 100;
        }
        let stagger = stagger(self.longest_queue as u64);
        let lease = nanos(world.plan.longest_expiry);
        (lease + stagger).min(LONGEST_SLEEP) * 101 / 100 + 2 * one_way + 3 * SECOND
    }

    /// Records the queue position that the server reported to a waiter.
    pub(super) fn on_position(&mut self, token: &str, ahead: i64) {
        let wait = self.waits.values_mut().find(|wait| *wait.token == *token);
        if let Some(wait) = wait {
            wait.ahead = ahead.try_into().ok();
        }
    }

    /// Precedes a plain DEL of the lock of `token`. That wakes nobody, and P10 promises only that a
    /// waiter asks "when the holder's lease could have ended".
    pub(crate) fn on_delete(&mut self, world: &World, key: usize, token: &str) {
        let server = world.server();
        if let Some((holder, Some(until_ms))) = server.machine.peek(world.keys[key].lock.as_bytes())
            && holder == token.as_bytes()
        {
            self.records[key].deleted_lease_end = Some(server.when_ms(until_ms + 1));
        }
    }

    /// In `FaultMix::Deadly`, checks that the first live waiter retried soon after the dead
    /// holder's lease expired. A new waiter retries soon anyway; an older one was told the expiry.
    pub(super) fn check_takeover_time(&mut self, world: &World, key: usize, first: Option<&str>) {
        let deleted_lease_end = self.records[key].deleted_lease_end.take();
        let of_first = |wait: &&TrackedWait| first == Some(&*wait.token);
        let Some(wait) = self.waits.values().find(of_first) else { return };
        let (Some(ahead), FaultMix::Deadly) = (wait.ahead, world.plan.fault_mix) else { return };
        let free_since = deleted_lease_end.unwrap_or(self.records[key].free_since);
        let idle = world.now.saturating_sub(free_since.max(wait.begun));
        let bound = longest_takeover(world, ahead);
        if idle > bound {
            let text = format!(
                "key{key} was free for {} while {} was the first to wait; {} are allowed",
                seconds(idle),
                wait.token,
                seconds(bound)
            );
            self.report(world, "P10 (no lost wake-up)", &text);
        }
    }

    /// Checks that the first live waiter has not waited too long for permits that are free.
    pub(super) fn check_room_time(&mut self, world: &World, key: usize, first: &str) {
        let Some((token, since)) = &self.records[key].room else { return };
        let Some(wait) = self.waits.values().find(|it| *it.token == *first) else { return };
        let process = &world.processes[wait.process];
        let able = process.reachable_since.max(world.server().reachable_since);
        let idle = world.now.saturating_sub(able.max(*since));
        let bound = match world.plan.fault_mix {
            FaultMix::Calm | FaultMix::Deadly => longest_takeover(world, 4),
            _ => self.longest_free(world),
        };
        if token == first.as_bytes() && idle > bound {
            let (idle, bound) = (seconds(idle), seconds(bound));
            let text = format!("key{key} had room for {first} for {idle}; {bound} are allowed");
            self.report(world, "P10 (no lost wake-up)", &text);
        }
    }

    /// If the lock record has expired since the last check, records when the lock became free.
    pub(super) fn free_if_ended(&mut self, world: &World, key: usize, is_free: bool) {
        if is_free && let Some(until_ms) = self.records[key].until_ms.take() {
            let ended = world.server().when_ms(until_ms + 1);
            self.records[key].free_since = ended.min(world.now);
        }
    }

    /// Updates `records[key]` after the lock record was written or deleted.
    pub(super) fn note_record(&mut self, world: &World, key: usize, keys: &LockKeys) {
        let record = world.server().machine.peek(keys.lock.as_bytes());
        if record.is_some() && self.records[key].until_ms.is_none() {
            self.check_free_time(world, Some(key));
        }
        let until_ms = record.and_then(|(_, until)| until);
        if until_ms.is_none() && self.records[key].until_ms.is_some() {
            self.records[key].free_since = world.now;
        }
        self.records[key].until_ms = until_ms;
    }

    /// Checks that no waiter has waited too long for a free lock.
    pub(super) fn check_free_time(&mut self, world: &World, only: Option<usize>) {
        if !self.keeps_data {
            return;
        }
        let bound = self.longest_free(world);
        world.server().set_time(world.now);
        for key in 0..world.keys.len() {
            if only.is_some_and(|only| only != key) {
                continue;
            }
            if only.is_none() {
                let is_free = holder_of(world, &world.keys[key]).is_none();
                self.free_if_ended(world, key, is_free);
            }
            if self.records[key].until_ms.is_some() {
                continue;
            }
            let free_since = self.records[key].free_since;
            let longest = self.waits.values().filter(|wait| wait.key == key).map(|wait| {
                let process = &world.processes[wait.process];
                let able = process.reachable_since.max(world.server().reachable_since);
                let since = free_since.max(wait.begun).max(able);
                // Nothing is reserved for a polling flight whose result was stored.
                let polls = flight::is_token(&wait.token) && !process.takes_messages;
                let since = since.saturating_add(if polls { LONGEST_DELAY } else { 0 });
                (world.now.saturating_sub(since), wait.token.clone())
            });
            let Some((longest, token)) = longest.max() else { continue };
            self.tally.longest_free = self.tally.longest_free.max(longest);
            if longest > bound {
                let text = format!(
                    "key{key} was free for {} while {token} waited; {} are allowed",
                    seconds(longest),
                    seconds(bound)
                );
                self.report(world, "P10 (no lost wake-up)", &text);
            }
        }
    }
}
