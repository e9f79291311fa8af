//! The state that the requests to one server share with the task that proves its failover lossless.

use crate::Instant;
use crate::protocol::failover::proof::ProvableFailover;
use crate::sync::{Mutex, Wakers, lock};
use std::sync::Arc;
use std::task::{Context, Poll, Wake};

/// The last provable failover of one server, and how far its proof has come.
#[derive(Default)]
pub(crate) struct ProofState {
    progress: Mutex<ProofProgress>,
    held_acquires: Arc<Wakers>,
}

#[derive(Default)]
struct ProofProgress {
    failover: Option<ProvableFailover>,
    /// The end of the pause, until the prover has taken the job.
    waiting_job: Option<Instant>,
    /// Whether acquires wait for the proof instead of reporting the pause.
    holds_acquires: bool,
    /// When a proof last ended a pause.
    proved_at: Option<Instant>,
}

impl ProofState {
    /// Notes a failover whose pause ends at `until`. Returns whether it is new.
    pub(crate) fn request(&self, failover: ProvableFailover, until: Instant) -> bool {
        let mut progress = lock(&self.progress);
        let is_new = progress.failover.as_ref() != Some(&failover);
        if is_new {
            progress.failover = Some(failover);
            progress.waiting_job = Some(until);
            progress.holds_acquires = true;
        }
        is_new
    }

    /// The failover that no task works on yet, with the end of its pause.
    pub(crate) fn take_job(&self) -> Option<(ProvableFailover, Instant)> {
        let mut progress = lock(&self.progress);
        progress.waiting_job.take().and_then(|until| Some((progress.failover.clone()?, until)))
    }

    pub(crate) fn on_proved(&self, now: Instant) {
        lock(&self.progress).proved_at = Some(now);
    }

    /// Lets acquires stop waiting for the proof of `failover`.
    pub(crate) fn release_acquires(&self, failover: &ProvableFailover) {
        let mut progress = lock(&self.progress);
        progress.holds_acquires &= progress.failover.as_ref() != Some(failover);
        drop(progress);
        self.held_acquires.clone().wake();
    }

    pub(crate) fn holds_acquires(&self) -> bool {
        lock(&self.progress).holds_acquires
    }

    pub(crate) fn poll_released(&self, cx: &Context<'_>) -> Poll<()> {
        self.held_acquires.add(cx.waker());
        if self.holds_acquires() { Poll::Pending } else { Poll::Ready(()) }
    }

    /// Whether the reply to a command that was written at `sent` may show a pause that a proof has
    /// ended since.
    pub(crate) fn outdates(&self, sent: Instant) -> bool {
        lock(&self.progress).proved_at.is_some_and(|proved_at| sent < proved_at)
    }
}
