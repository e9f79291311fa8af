//! A process: its clock, and how it is doing.

use crate::time::{Clock, Nanos};
use crate::world::{Event, World};
use redismutex_core::Instant;
use redismutex_core::engine::{Inbox, Lane};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::task::Waker;

pub(crate) struct Process {
    pub(crate) is_alive: bool,
    pub(crate) clock: Clock,
    /// Whether messages can reach it.
    pub(crate) takes_messages: bool,
    pub(crate) inbox: Arc<Inbox>,
    pub(crate) paused_until: Nanos,
    /// Until then nothing passes over a new connection.
    pub(crate) offline_until: Nanos,
    /// For how long it has stood still in all.
    pub(crate) paused: Nanos,
    /// Since when it can expect replies again.
    pub(crate) able_since: Nanos,
    /// How many of its tasks want locks and have not finished.
    pub(crate) at_work: usize,
    /// What it knows from its Sentinels.
    pub(crate) known: Known,
    /// The servers that have told it their history.
    pub(crate) knows_history_of: BTreeSet<usize>,
}

/// What a process knows from its Sentinels.
#[derive(Default)]
pub(crate) struct Known {
    /// The server that they named last.
    pub(crate) primary: usize,
    /// They name another one; with the lane whose attempt to connect found that out.
    pub(crate) news: Option<Option<Lane>>,
    pub(crate) waker: Option<Waker>,
    /// Something leaves the server at the news.
    pub(crate) has_follower: bool,
}

impl Known {
    pub(crate) fn of(primary: usize) -> Self {
        Self { primary, ..Self::default() }
    }

    /// Whether the process has left every other server.
    pub(crate) fn is_at(&self, primary: usize) -> bool {
        !self.has_follower || self.primary == primary && self.news.is_none()
    }

    pub(crate) fn learn(&mut self, primary: usize, finder: Option<Lane>) {
        if std::mem::replace(&mut self.primary, primary) != primary {
            self.news = Some(finder);
            self.waker.take().into_iter().for_each(Waker::wake);
        }
    }
}

impl World {
    /// A process begins. Its number.
    pub(crate) fn new_process(&mut self, at_work: usize) -> usize {
        let start = self.rng.number() % (1 << 50);
        let clock = Clock { start, ppm: self.rng.rate(self.plan.worst_ppm()) };
        let takes_messages = !self.rng.chance(self.plan.pollers);
        let number = self.processes.len();
        self.processes.push(Process {
            is_alive: true,
            clock,
            takes_messages,
            inbox: Arc::default(),
            paused_until: 0,
            offline_until: 0,
            paused: 0,
            able_since: self.now,
            at_work,
            known: Known::of(self.primary),
            knows_history_of: BTreeSet::new(),
        });
        self.note(|_| format!("p{number} begins: {clock:?}, takes messages: {takes_messages}"));
        number
    }

    /// A process begins within a second.
    pub(crate) fn begin_process_later(&mut self) {
        let when = self.now + self.some_time(50, 1_000);
        self.at(when, Event::Birth);
    }

    /// A worker wants no more locks.
    pub(crate) fn finishes_work(&mut self, process: usize) {
        let it = &mut self.processes[process];
        it.at_work -= 1;
        if it.at_work == 0 {
            it.inbox.background.close();
        }
    }

    /// What a process's clock shows.
    pub(crate) fn clock(&self, process: usize) -> Instant {
        self.processes[process].clock.shows(self.now)
    }
}
