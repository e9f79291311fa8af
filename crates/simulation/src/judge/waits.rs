//! How long a wait takes.
//!
//! P5: every wait ends. P10: a free lock is not left alone while somebody waits for it. The bounds
//! are derived in `docs/appendix/simulation.md`.

use super::{Judge, holder_of, one_way, shown};
use crate::plan::Weather;
use crate::time::{MILLISECOND, Nanos, SECOND, nanos};
use crate::world::World;
use redismutex_core::Settings;
use redismutex_core::engine::Inbox;
use redismutex_core::protocol::LockKeys;
use std::sync::Arc;
use std::time::Duration;

pub(super) struct Wait {
    pub(super) process: usize,
    key: usize,
    token: Arc<str>,
    begun: Nanos,
    block_time: Duration,
    expiry: Duration,
    /// For how long its process had stood still by then.
    paused: Nanos,
    /// How many were before it when it last asked.
    ahead: Option<u64>,
}

/// Replies that never come after the block time: an ask, two subscriptions, an ask, 1 s for each.
const UNANSWERED: Nanos = 4 * SECOND;
/// With as many turns, each of which may be late by a second.
const TURNS: Nanos = 8 * SECOND;
/// No waiter sleeps for longer.
const LONGEST_SLEEP: Nanos = 60 * SECOND;
/// A waiter that has just come looks within this time.
const FIRST_LOOK: Nanos = 500 * MILLISECOND;
/// The engine looks after the end of an acquisition for this much longer than its lease.
const AFTER_LEASE: Duration = Duration::from_millis(500);

/// No process begins to connect more often within a second: a server in trouble is not to be
/// hammered.
const MOST_DIALS: usize = 7;

/// How much later than the first waiter this one asks, by its place in the queue.
fn stagger(ahead: u64) -> Nanos {
    ahead.min(4) * SECOND / 5 + ahead.saturating_sub(4) * SECOND / 2
}

impl Judge {
    /// A process begins to connect.
    pub(crate) fn connects(&mut self, world: &World, process: usize, inbox: &Arc<Inbox>) {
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
            self.accuse(world, "P5 (no storm of connections)", &text);
        }
    }

    pub(crate) fn begins_to_wait(
        &mut self,
        world: &World,
        process: usize,
        key: usize,
        token: &Arc<str>,
        settings: &Settings,
    ) -> u64 {
        let number = world.unique();
        world.note(|_| format!("p{process} wants key{key} as {token}: {settings:?}"));
        self.wants_interval(world, key, settings.expiry);
        if !settings.block_time.is_zero() {
            self.wants_interval(world, key, settings.delay());
        }
        let wait = Wait {
            process,
            key,
            token: token.clone(),
            begun: world.now,
            block_time: settings.block_time,
            expiry: settings.expiry,
            paused: world.processes[process].paused,
            ahead: None,
        };
        self.waits.insert(number, wait);
        number
    }

    /// An acquisition has returned, or was dropped.
    pub(crate) fn ends_to_wait(&mut self, world: &World, number: u64, has_returned: bool) {
        self.free_for_whom(world, None);
        let Some(wait) = self.waits.remove(&number) else { return };
        self.allows_requests(world, wait.key, wait.begun);
        // Its clock may be fast.
        let until = world.now + nanos(wait.expiry + AFTER_LEASE) / 100 * 99;
        self.ended.insert(wait.token.clone(), (wait.process, world.now, until));
        if !has_returned {
            return;
        }
        let paused = world.processes[wait.process].paused - wait.paused;
        let allowed = nanos(wait.block_time) + paused;
        let over = (world.now - wait.begun).saturating_sub(allowed);
        self.tally.longest_over = self.tally.longest_over.max(over);
        // Its clock may be slow.
        let slow = nanos(wait.block_time) / 100;
        let turns = if world.plan.late_turns > 0.0 { TURNS } else { SECOND };
        if over > UNANSWERED + turns + slow {
            let text = format!("{} waited for {} after its block time", wait.token, shown(over));
            self.accuse(world, "P5 (every wait ends)", &text);
        }
    }

    /// How long a lock may be free while somebody waits who could take it.
    fn longest_free(&self, world: &World) -> Nanos {
        let one_way = one_way(world);
        if world.plan.weather == Weather::Calm {
            // A busy reply on its way back, a subscription, the first request with a place in the
            // queue.
            return 8 * one_way + SECOND / 100;
        }
        let stagger = stagger(self.longest_queue as u64);
        let lease = nanos(world.plan.longest_expiry);
        (lease + stagger).min(LONGEST_SLEEP) * 101 / 100 + 2 * one_way + 3 * SECOND
    }

    /// A waiter was told its place.
    pub(super) fn placed(&mut self, token: &str, ahead: i64) {
        let wait = self.waits.values_mut().find(|wait| *wait.token == *token);
        if let Some(wait) = wait {
            wait.ahead = ahead.try_into().ok();
        }
    }

    /// Where nothing is worse than death, the first waiter that lives looks when the lease of a
    /// dead holder ends: it has just come and looks soon, or was told of the lease.
    pub(super) fn watched_over(&mut self, world: &World, key: usize, first: Option<&str>) {
        let of_first = |wait: &&Wait| first == Some(&*wait.token);
        let Some(wait) = self.waits.values().find(of_first) else { return };
        let (Some(ahead), Weather::Deadly) = (wait.ahead, world.plan.weather) else { return };
        let free_since = self.records[key].free_since;
        let idle = world.now.saturating_sub(free_since.max(wait.begun));
        let lease = nanos(world.plan.longest_expiry);
        // Whatever the queue: waiters die by process, and only one process has died.
        let bound = FIRST_LOOK + stagger(ahead.min(4)) + lease / 100 + 8 * one_way(world);
        if idle > bound {
            let text = format!(
                "key{key} was free for {} while {} was the first to wait; {} are allowed",
                shown(idle),
                wait.token,
                shown(bound)
            );
            self.accuse(world, "P10 (no lost wake-up)", &text);
        }
    }

    /// The lock record may have ended by itself since the judge last looked.
    pub(super) fn free_if_ended(&mut self, world: &World, key: usize, is_free: bool) {
        if is_free && let Some(until_ms) = self.records[key].until_ms.take() {
            let ended = world.server().when_ms(until_ms + 1);
            self.records[key].free_since = ended.min(world.now);
        }
    }

    /// The lock record is a new one, or gone.
    pub(super) fn note_record(&mut self, world: &World, key: usize, keys: &LockKeys) {
        let record = world.server().machine.peek(keys.lock.as_bytes());
        if record.is_some() && self.records[key].until_ms.is_none() {
            self.free_for_whom(world, Some(key));
        }
        let until_ms = record.and_then(|(_, until)| until);
        if until_ms.is_none() && self.records[key].until_ms.is_some() {
            self.records[key].free_since = world.now;
        }
        self.records[key].until_ms = until_ms;
    }

    /// Whether anybody has waited too long for a lock that nobody held.
    pub(super) fn free_for_whom(&mut self, world: &World, only: Option<usize>) {
        if !self.remembers {
            return;
        }
        let bound = self.longest_free(world);
        world.server().look(world.now);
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
                let able = process.able_since.max(world.server().able_since);
                let since = free_since.max(wait.begun).max(able);
                (world.now.saturating_sub(since), wait.token.clone())
            });
            let Some((longest, token)) = longest.max() else { continue };
            self.tally.longest_free = self.tally.longest_free.max(longest);
            if longest > bound {
                let text = format!(
                    "key{key} was free for {} while {token} waited; {} are allowed",
                    shown(longest),
                    shown(bound)
                );
                self.accuse(world, "P10 (no lost wake-up)", &text);
            }
        }
    }
}
