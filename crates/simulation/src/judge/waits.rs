//! How long a wait takes.
//!
//! P5: every wait ends. P10: a free lock is not left alone while somebody waits for it. The bounds
//! are derived in `docs/appendix/simulation.md`.

use super::shown;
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

impl World {
    /// A process begins to connect.
    pub(crate) fn connects(&mut self, process: usize, inbox: &Arc<Inbox>) {
        let (now, it) = (self.now, &mut self.processes[process]);
        if !Arc::ptr_eq(inbox, &it.inbox) {
            return;
        }
        it.dials.push_back(now);
        while it.dials.front().is_some_and(|dial| dial + SECOND < now) {
            it.dials.pop_front();
        }
        let count = it.dials.len();
        self.tally.most_dials = self.tally.most_dials.max(count);
        if count > MOST_DIALS * self.plan.peers.max(1) {
            let text = format!("p{process} has begun to connect {count} times within a second");
            self.accuse("P5 (no storm of connections)", &text);
        }
    }

    pub(crate) fn begins_to_wait(
        &mut self,
        process: usize,
        key: usize,
        token: &Arc<str>,
        settings: &Settings,
    ) -> u64 {
        let number = self.unique();
        self.note(|_| format!("p{process} wants key{key} as {token}: {settings:?}"));
        self.wants_interval(key, settings.expiry);
        if !settings.block_time.is_zero() {
            self.wants_interval(key, settings.delay());
        }
        let wait = Wait {
            process,
            key,
            token: token.clone(),
            begun: self.now,
            block_time: settings.block_time,
            expiry: settings.expiry,
            paused: self.processes[process].paused,
            ahead: None,
        };
        self.judge.waits.insert(number, wait);
        number
    }

    /// An acquisition has returned, or was dropped.
    pub(crate) fn ends_to_wait(&mut self, number: u64, has_returned: bool) {
        self.free_for_whom(None);
        let Some(wait) = self.judge.waits.remove(&number) else { return };
        self.allows_requests(wait.key, wait.begun);
        // Its clock may be fast.
        let until = self.now + nanos(wait.expiry + AFTER_LEASE) / 100 * 99;
        self.judge.ended.insert(wait.token.clone(), (wait.process, self.now, until));
        if !has_returned {
            return;
        }
        let paused = self.processes[wait.process].paused - wait.paused;
        let allowed = nanos(wait.block_time) + paused;
        let over = (self.now - wait.begun).saturating_sub(allowed);
        self.tally.longest_over = self.tally.longest_over.max(over);
        // Its clock may be slow.
        let slow = nanos(wait.block_time) / 100;
        let turns = if self.plan.late_turns > 0.0 { TURNS } else { SECOND };
        if over > UNANSWERED + turns + slow {
            let text = format!("{} waited for {} after its block time", wait.token, shown(over));
            self.accuse("P5 (every wait ends)", &text);
        }
    }

    /// How long a lock may be free while somebody waits who could take it.
    fn longest_free(&self) -> Nanos {
        let one_way = self.one_way();
        if self.plan.weather == Weather::Calm {
            // A busy reply on its way back, a subscription, the first request with a place in the
            // queue.
            return 8 * one_way + SECOND / 100;
        }
        let stagger = stagger(self.judge.longest_queue as u64);
        let lease = nanos(self.plan.longest_expiry);
        (lease + stagger).min(LONGEST_SLEEP) * 101 / 100 + 2 * one_way + 3 * SECOND
    }

    /// A waiter was told its place.
    pub(super) fn placed(&mut self, token: &str, ahead: i64) {
        let wait = self.judge.waits.values_mut().find(|wait| *wait.token == *token);
        if let Some(wait) = wait {
            wait.ahead = ahead.try_into().ok();
        }
    }

    /// Where nothing is worse than death, the first waiter that lives looks when the lease of a
    /// dead holder ends: it has just come and looks soon, or was told of the lease.
    pub(super) fn watched_over(&mut self, key: usize, first: Option<&str>) {
        let of_first = |wait: &&Wait| first == Some(&*wait.token);
        let Some(wait) = self.judge.waits.values().find(of_first) else { return };
        let (Some(ahead), Weather::Deadly) = (wait.ahead, self.plan.weather) else { return };
        let free_since = self.judge.records[key].free_since;
        let idle = self.now.saturating_sub(free_since.max(wait.begun));
        let lease = nanos(self.plan.longest_expiry);
        // Whatever the queue: waiters die by process, and only one process has died.
        let bound = FIRST_LOOK + stagger(ahead.min(4)) + lease / 100 + 8 * self.one_way();
        if idle > bound {
            let text = format!(
                "key{key} was free for {} while {} was the first to wait; {} are allowed",
                shown(idle),
                wait.token,
                shown(bound)
            );
            self.accuse("P10 (no lost wake-up)", &text);
        }
    }

    /// No message takes longer on its way, but for stalls.
    pub(super) fn one_way(&self) -> Nanos {
        nanos(self.plan.latency) * 61
    }

    /// The lock record may have ended by itself since the judge last looked.
    pub(super) fn free_if_ended(&mut self, key: usize, is_free: bool) {
        if is_free && let Some(until_ms) = self.judge.records[key].until_ms.take() {
            let ended = self.server().when_ms(until_ms + 1);
            self.judge.records[key].free_since = ended.min(self.now);
        }
    }

    /// The lock record is a new one, or gone.
    pub(super) fn note_record(&mut self, key: usize, keys: &LockKeys) {
        let record = self.server().machine.peek(keys.lock.as_bytes());
        if record.is_some() && self.judge.records[key].until_ms.is_none() {
            self.free_for_whom(Some(key));
        }
        let until_ms = record.and_then(|(_, until)| until);
        if until_ms.is_none() && self.judge.records[key].until_ms.is_some() {
            self.judge.records[key].free_since = self.now;
        }
        self.judge.records[key].until_ms = until_ms;
    }

    /// Whether anybody has waited too long for a lock that nobody held.
    pub(super) fn free_for_whom(&mut self, only: Option<usize>) {
        if !self.judge.remembers {
            return;
        }
        let bound = self.longest_free();
        self.server().look(self.now);
        for key in 0..self.judge.keys.len() {
            if only.is_some_and(|only| only != key) {
                continue;
            }
            if only.is_none() {
                let is_free = self.holder(&self.judge.keys[key]).is_none();
                self.free_if_ended(key, is_free);
            }
            if self.judge.records[key].until_ms.is_some() {
                continue;
            }
            let free_since = self.judge.records[key].free_since;
            let longest = self.judge.waits.values().filter(|wait| wait.key == key).map(|wait| {
                let process = &self.processes[wait.process];
                let able = process.able_since.max(self.server().able_since);
                let since = free_since.max(wait.begun).max(able);
                (self.now.saturating_sub(since), wait.token.clone())
            });
            let Some((longest, token)) = longest.max() else { continue };
            self.tally.longest_free = self.tally.longest_free.max(longest);
            if longest > bound {
                let text = format!(
                    "key{key} was free for {} while {token} waited; {} are allowed",
                    shown(longest),
                    shown(bound)
                );
                self.accuse("P10 (no lost wake-up)", &text);
            }
        }
    }
}
