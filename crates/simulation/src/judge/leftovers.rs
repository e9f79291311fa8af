//! What is left where it should not be.
//!
//! P12: nothing of those that ended and live. P13: at last nothing at all.

use super::shown;
use crate::plan::Weather;
use crate::time::{MILLISECOND, Nanos, SECOND, nanos};
use crate::world::peers::is_era;
use crate::world::{Event, World};
use std::sync::Arc;

/// The queue is kept for two minutes, the last fence for ten after the lease.
const KEPT: Nanos = 12 * 60 * SECOND;
/// The background asks again after a second at most, as long as it gets no reply.
const LONGEST_PAUSE: Nanos = SECOND;

impl World {
    /// A worker wants no more locks.
    pub(crate) fn finishes_work(&mut self, process: usize) {
        let it = &mut self.processes[process];
        it.at_work -= 1;
        if it.at_work == 0 {
            it.inbox.background.close();
        }
    }

    /// An acquisition, or the guard that came of it, has ended and was not leaked.
    pub(crate) fn should_be_given_back(&mut self, key: usize, token: &Arc<str>) {
        self.look_for_orphan(key, token.clone(), self.now, self.now);
    }

    /// The lock went to an acquisition that has ended: its process has to notice.
    pub(super) fn granted_late(&mut self, key: usize, holder: &[u8]) {
        let ended = std::str::from_utf8(holder)
            .ok()
            .and_then(|token| self.judge.ended.get_key_value(token));
        if let Some((token, (_, since, _))) = ended.map(|(token, ended)| (token.clone(), *ended)) {
            self.judge.landed.insert(token.clone(), self.now);
            self.look_for_orphan(key, token, since.min(self.now), self.now);
        }
    }

    fn look_for_orphan(&mut self, key: usize, token: Arc<str>, ended: Nanos, from: Nanos) {
        let allowed = match self.plan.weather {
            Weather::Calm => 8 * self.one_way() + 10 * MILLISECOND,
            // The background looks again after pauses that double: each is about as long as all
            // before it.
            Weather::Late => 3 * SECOND / 2 + (from - ended) * 6 / 5 + 8 * self.one_way(),
            // In doubt the background looks again after ever longer pauses, as long as the time
            // that has passed.
            _ => 3 * LONGEST_PAUSE + 2 * (from - ended) + 4 * self.one_way(),
        };
        self.at(from + allowed, Event::Orphan { key, token, from });
    }

    /// Nobody gives this lock back. An early request that comes late may take it once more.
    pub(crate) fn may_come_back(&mut self, token: Arc<str>) {
        self.judge.late.insert(token);
    }

    /// Looks whether a lock was given back.
    pub(crate) fn find_orphan(&mut self, key: usize, token: &Arc<str>, from: Nanos) {
        let Some((process, ended, _)) = self.judge.ended.get(token).copied() else { return };
        // It came back later, and is looked for later.
        if self.judge.landed.get(token).is_some_and(|landed| *landed > from) {
            return;
        }
        let it = &self.processes[process];
        if !it.is_alive || !self.judge.remembers || self.judge.late.contains(token) {
            return;
        }
        self.server().look(self.now);
        if self.holder(&self.judge.keys[key]).as_deref() != Some(token.as_bytes()) {
            return;
        }
        let able = it.able_since.max(self.server().able_since);
        if able > ended && !matches!(self.plan.weather, Weather::Calm | Weather::Late) {
            // Faults may have held it up: no bound is promised then but the end of the lease.
            return;
        }
        let text = format!("{token} ended at {} and still has key{key}", shown(ended));
        self.accuse("P12 (nothing is left over)", &text);
    }

    /// Everything that was under way has ended; the process `busy` still does something.
    pub(crate) fn search(&mut self, busy: Option<usize>) {
        self.count_requests();
        for (number, process) in self.processes.iter().enumerate().filter(|(_, it)| it.is_alive) {
            if process.at_work > 0 {
                let text = format!("{} workers of p{number} never finished", process.at_work);
                return self.accuse("P5 (every wait ends)", &text);
            }
            // A server that did not answer for long may still hand the lock to somebody who has
            // left the queue. The background ends only when nothing is owed, so what is owed now
            // came in after its end. The lease is short.
            let background = &process.inbox.background;
            let is_idle =
                process.inbox.is_empty() && (background.is_idle() || background.owed() > 0);
            if !is_idle || busy == Some(number) {
                let text = format!("p{number} has something left to do");
                return self.accuse("P12 (nothing is left over)", &text);
            }
        }
        self.now += self.server().set_back_us * 1000;
        self.now += nanos(self.plan.longest_expiry) * 102 / 100 + 10 * MILLISECOND;
        self.server().look(self.now);
        if self.judge.remembers {
            self.search_the_queues();
        }
        self.now += KEPT + KEPT / 50;
        let voters = &self.servers[..self.plan.peers];
        let servers = voters.iter().chain((voters.is_empty()).then(|| self.server()));
        let mut left = servers.flat_map(|server| {
            server.look(self.now);
            server.machine.keys()
        });
        // Era records outlive all locks.
        if let Some(key) = left.find(|key| !is_era(key)) {
            let text = format!("{:?} is still there", String::from_utf8_lossy(&key));
            self.accuse("P13 (nothing lives forever)", &text);
        }
    }

    /// Entries of the dead stay for as long as the queue does; the living take theirs out.
    fn search_the_queues(&mut self) {
        for keys in self.judge.keys.clone() {
            if let Some(holder) = self.holder(&keys) {
                let holder = String::from_utf8_lossy(&holder);
                let text = format!("{holder} still holds {}", keys.lock);
                self.accuse("P13 (nothing lives forever)", &text);
            }
            let machine = &self.server().machine;
            let queue = machine.members(keys.queue());
            let queue = self.waiters(&queue, &machine.members(keys.seen()));
            if let Some((waiter, _)) = queue.iter().find(|(waiter, _)| self.is_leak(&waiter.token))
            {
                let text = format!("{} is still in the queue of {}", waiter.token, keys.lock);
                self.accuse("P12 (nothing is left over)", &text);
            }
        }
    }

    /// Whether a living process should have taken this entry out.
    fn is_leak(&self, token: &str) -> bool {
        let owner = self.judge.ended.get(token).map(|(process, ..)| &self.processes[*process]);
        let is_tidy = owner.is_some_and(|it| it.is_alive && it.inbox.background.given_up() == 0);
        let is_tidy = is_tidy && !self.judge.is_unordered;
        is_tidy && !self.judge.late.contains(token)
    }
}
