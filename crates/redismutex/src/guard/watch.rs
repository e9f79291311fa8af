//! Waits for the end of a guard's leases. A poll costs the same for any number of keys.

use redismutex_core::Instant;
use redismutex_core::engine::Lost;
use redismutex_core::engine::sync::{Mutex, lock};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Wake, Waker};

/// Polls `lost`, and returns when its lease ends unless `waker` is woken before.
///
/// The caller compares that with the clock, because after a stall of the process it may run before
/// the timer that completes `lost`.
pub(super) fn poll_deadline(lost: &mut Lost, waker: &Waker) -> Instant {
    let poll = |lost: &mut Lost| Pin::new(lost).poll(&mut Context::from_waker(waker)).is_ready();
    if poll(lost) {
        return Instant(0);
    }
    // The timer may have marked the lease as lost since that poll.
    let deadline = lost.lease().held_until();
    deadline.unwrap_or_else(|| if poll(lost) { Instant(0) } else { Instant::NEVER })
}

/// Watches many leases, and reads them only after a change or at their earliest deadline.
pub(super) struct MultiWatch {
    leases: Vec<Lost>,
    deadline: Instant,
    relay: Arc<Relay>,
}

/// The waker of the watching task. A wake-up takes it, so `None` means that a lease has changed.
#[derive(Default)]
struct Relay(Mutex<Option<Waker>>);

impl Wake for Relay {
    fn wake(self: Arc<Self>) {
        let task = lock(&self.0).take();
        task.into_iter().for_each(Waker::wake);
    }
}

impl MultiWatch {
    pub(super) fn new(leases: Vec<Lost>) -> Self {
        Self { leases, deadline: Instant(0), relay: Arc::default() }
    }

    /// As [`poll_deadline`], for the lease that ends first. Only a time that has passed at `now` is
    /// exact, since a renewal wakes nobody.
    pub(super) fn poll_deadline(&mut self, now: Instant, waker: &Waker) -> Instant {
        let previous = lock(&self.relay.0).replace(waker.clone());
        if previous.is_none() || self.deadline <= now {
            let relay = Waker::from(self.relay.clone());
            let deadlines = self.leases.iter_mut().map(|lost| poll_deadline(lost, &relay));
            self.deadline = deadlines.min().unwrap_or(Instant::NEVER);
        }
        self.deadline
    }
}
