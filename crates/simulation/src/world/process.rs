//! The state of a simulated process.

use crate::time::{Clock, Nanos};
use crate::world::{Event, World};
use redismutex_core::Instant;
use redismutex_core::engine::{Inbox, Lane};
use redismutex_core::protocol::failover::confirmation::SentinelReading;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::task::Waker;

/// A simulated client process, which can pause, go offline and crash.
#[derive(Default)]
pub(crate) struct Process {
    pub(crate) is_alive: bool,
    pub(crate) clock: Clock,
    /// Whether the process can receive Pub/Sub messages.
    pub(crate) takes_messages: bool,
    pub(crate) inbox: Arc<Inbox>,
    pub(crate) paused_until: Nanos,
    /// New connections stall until this time.
    pub(crate) offline_until: Nanos,
    /// In this time, a proxy accepts new connections and never answers them.
    pub(crate) hangs: Range<Nanos>,
    /// The total time spent paused.
    pub(crate) paused: Nanos,
    /// The time from which the process can expect replies again.
    pub(crate) reachable_since: Nanos,
    /// The end of the last failover pause that a server has reported to the process.
    pub(crate) told_of_pause_until: Nanos,
    pub(crate) active_workers: usize,
    pub(crate) known: SentinelView,
    /// Whether the process relies on a primary without confirming it.
    pub(crate) skips_confirmation: bool,
    /// The `run_id` of the last server that has listed all replicas to it.
    pub(crate) knows_replicas_of: String,
    /// The connections that it had when a server last denied it a command or a key.
    pub(crate) denied_wires: Vec<usize>,
}

/// What the Sentinels have told a process about the primary.
#[derive(Default)]
pub(crate) struct SentinelView {
    pub(crate) primary: usize,
    /// `Some` if the primary has changed and the `follow` task has not reacted yet. The inner value
    /// is the connection that found the change while connecting, or `None` if the Sentinels
    /// announced it.
    pub(crate) news: Option<Option<Lane>>,
    pub(crate) waker: Option<Waker>,
    /// Whether a `follow` task handles changes of primary.
    pub(crate) has_follower: bool,
    /// For each Sentinel, the primary that it last named, and its reading then.
    pub(crate) readings: BTreeMap<usize, (usize, SentinelReading)>,
}

impl SentinelView {
    /// Whether the process has disconnected from every server but `primary`.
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
    pub(crate) fn new_process(&mut self, active_workers: usize) -> usize {
        let start = self.rng.number() % (1 << 50);
        let clock = Clock { start, ppm: self.rng.rate(self.plan.worst_ppm()) };
        let takes_messages = !self.rng.chance(self.plan.pollers);
        let number = self.processes.len();
        self.processes.push(Process {
            is_alive: true,
            clock,
            takes_messages,
            reachable_since: self.now,
            active_workers,
            known: SentinelView { primary: self.primary, ..SentinelView::default() },
            ..Process::default()
        });
        self.note(|_| format!("p{number} begins: {clock:?}, takes messages: {takes_messages}"));
        number
    }

    /// Schedules the start of a process within a second.
    pub(crate) fn begin_process_later(&mut self) {
        let when = self.now + self.random_time(50, 1_000);
        self.schedule(when, Event::Spawn);
    }

    /// Ends a worker. After the last worker, the watchdog may stop, unless the process stays.
    pub(crate) fn finish_worker(&mut self, process: usize) {
        let it = &mut self.processes[process];
        it.active_workers -= 1;
        if it.active_workers == 0 && !self.plan.stays_for_recovery(process) {
            it.inbox.background.close();
        }
    }

    pub(crate) fn clock(&self, process: usize) -> Instant {
        self.processes[process].clock.read(self.now)
    }
}
