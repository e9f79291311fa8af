//! Releases that no caller waits for, such as that of a dropped guard.

use super::Servers;
use super::dispatch::Detached;
use crate::Instant;
use crate::engine::transport::route::Route;
use crate::engine::{Connection as _, Env, Event, EventKind, Lane};
use crate::machine::{LossReason, PendingRelease, Response};
use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll, Waker};

impl<E: Env> Servers<E> {
    /// Sends a release and does not wait for the reply. With an open connection, the request is
    /// written when this returns.
    pub fn release_detached(&self, mut pending: PendingRelease) {
        let background = &self.inbox.background;
        let now = self.env.now();
        let is_connected =
            |route: &Route<E>| route.node(&pending.keys).current(Lane::Callers).is_some();
        if !self.voters.iter().any(is_connected) {
            return background.schedule_release(pending, now);
        }
        let mut ask = self.ask(Lane::Callers, pending.request(), Instant::NEVER);
        let polled = Pin::new(&mut ask).poll(&mut Context::from_waker(Waker::noop()));
        // Notify waiters before this process can take the lock again.
        self.release_channel().announce_pending(&mut pending);
        // Flush now: the process may be about to exit.
        let open = |route: &Route<E>| route.node(&pending.keys).current(Lane::Callers);
        self.voters.iter().filter_map(open).for_each(|connection| connection.write_now());
        match polled {
            Poll::Ready(response) => {
                self.report_guard_release(&mut pending, &response);
                if let Some(when) = pending.on_response(now, &response) {
                    background.schedule_release(pending, when);
                }
            }
            Poll::Pending => {
                let is_awaited = self.is_quorum() && pending.guard.is_some();
                let release = Some((background.track_release(), pending));
                self.handover.push(Detached { ask, release }, now);
                if is_awaited {
                    // Check at once: waiters are already notified, so a retry must not be delayed.
                    background.check_now();
                }
            }
        }
    }

    /// Reports a dropped guard's lock as released, lost or not released. Only the first call does.
    pub(crate) fn report_guard_release(&self, pending: &mut PendingRelease, response: &Response) {
        let Some(guard) = pending.guard.take() else { return };
        let kind = match &response.reply {
            Err(fault) => EventKind::NotReleased(fault.clone()),
            Ok(_) if pending.was_taken_away(&guard, response) => {
                EventKind::Lost { reason: LossReason::TakenAway, fence: guard.fence }
            }
            Ok(_) => EventKind::Released,
        };
        self.env.report(Event { key: pending.keys.lock.clone(), label: guard.label, kind });
    }
}
