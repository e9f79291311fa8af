//! Waits for the end of a guard's leases. A poll costs the same for any number of keys.

use crate::sys::clock;
use crate::sys::process::OwnerProcess;
use crate::sys::sleep::poll_again_by;
use redismutex_core::Instant;
use redismutex_core::engine::{Ending, Lease, Lost};
use redismutex_core::sync::{Mutex, lock};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};

/// The deadline of a lease that is lost. Every reading of the clock is later.
const ALREADY_LOST: Instant = Instant(0);

/// Waits for an [`Ending`] of any of a guard's leases.
pub(super) struct EndWatch {
    first: Lost,
    others: Option<Box<MultiWatch>>,
    origin: OwnerProcess,
}

impl EndWatch {
    pub(super) fn new(
        ending: Ending,
        first: &Arc<Lease>,
        others: &[Arc<Lease>],
        origin: OwnerProcess,
    ) -> Self {
        let watch = |lease| Lost::at(ending, lease);
        let others = (!others.is_empty())
            .then(|| Box::new(MultiWatch::new(others.iter().map(watch).collect())));
        Self { first: watch(first), others, origin }
    }

    /// Polls `work` while the leases last. Gives `None` once one has ended.
    pub(super) fn poll_work<T>(
        &mut self,
        cx: &mut Context<'_>,
        work: impl FnOnce(&mut Context<'_>) -> Poll<T>,
    ) -> Poll<Option<T>> {
        // Ask the leases first, because work that continues after a loss may do harm.
        let now = clock::now();
        let deadline = self.poll_deadline(now, cx.waker());
        if deadline <= now {
            return Poll::Ready(None);
        }
        // A blocking call then asks the lease by its deadline, even if no thread wakes it. An
        // executor's timer is not used, because tokio panics in a runtime that has none.
        poll_again_by(deadline);
        work(cx).map(Some)
    }

    fn poll_deadline(&mut self, now: Instant, waker: &Waker) -> Instant {
        if !self.origin.is_here() {
            return ALREADY_LOST;
        }
        let first = poll_deadline(&mut self.first, waker);
        self.others.as_mut().map_or(first, |others| first.min(others.poll_deadline(now, waker)))
    }
}

/// Polls `lost`, and returns when its lease ends unless `waker` is woken before.
///
/// The caller compares that with the clock, because after a stall of the process it may run before
/// the timer that completes `lost`.
fn poll_deadline(lost: &mut Lost, waker: &Waker) -> Instant {
    let is_lost = |lost: &mut Lost| Pin::new(lost).poll(&mut Context::from_waker(waker)).is_ready();
    if is_lost(lost) {
        return ALREADY_LOST;
    }
    match lost.lease().held_until() {
        Some(deadline) => deadline,
        // The timer has marked the lease as lost since the first poll.
        None if is_lost(lost) => ALREADY_LOST,
        // A released lease is never lost.
        None => Instant::NEVER,
    }
}

/// Watches many leases, and reads them only after a change or at their earliest deadline.
struct MultiWatch {
    leases: Vec<Lost>,
    /// The earliest deadline when the leases were last read.
    deadline: Instant,
    relay: Arc<Relay>,
}

/// The waker of all leases, which passes a wake-up on to the watching task.
#[derive(Default)]
struct Relay(Mutex<Freshness>);

/// Whether [`MultiWatch`] has to read its leases.
#[derive(Default)]
enum Freshness {
    /// They were never read, or one has changed since.
    #[default]
    Outdated,
    /// None has changed. The task is woken when one does.
    Current { task: Waker },
}

impl Relay {
    /// Returns the former value, whose waker must be woken or dropped outside the mutex.
    fn replace(&self, freshness: Freshness) -> Freshness {
        std::mem::replace(&mut lock(&self.0), freshness)
    }
}

impl Wake for Relay {
    fn wake(self: Arc<Self>) {
        if let Freshness::Current { task } = self.replace(Freshness::Outdated) {
            task.wake();
        }
    }
}

impl MultiWatch {
    fn new(leases: Vec<Lost>) -> Self {
        Self { leases, deadline: Instant::NEVER, relay: Arc::default() }
    }

    /// As [`poll_deadline`], for the lease that ends first. Only a time that has passed at `now` is
    /// exact, since a renewal wakes nobody.
    fn poll_deadline(&mut self, now: Instant, waker: &Waker) -> Instant {
        let former = self.relay.replace(Freshness::Current { task: waker.clone() });
        if matches!(former, Freshness::Outdated) || self.deadline <= now {
            let relay = Waker::from(self.relay.clone());
            let deadlines = self.leases.iter_mut().map(|lost| poll_deadline(lost, &relay));
            self.deadline = deadlines.min().unwrap_or(Instant::NEVER);
        }
        self.deadline
    }
}
