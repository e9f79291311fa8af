//! Releases that no caller waits for, such as that of a dropped guard.

use super::Servers;
use super::dispatch::{DetachedRequest, Dispatch};
use crate::Instant;
use crate::engine::connection::{Connection as _, Lane};
use crate::engine::env::Env;
use crate::engine::event::{Event, EventKind};
use crate::engine::transport::route::Route;
use crate::machine::{AFTER_LEASE, Doubt, LossReason, PendingRelease, Response};
use crate::protocol::{Fault, Key};
use crate::sync::lock;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

/// The capacity of `Servers::leaked`, whose locks may expire or be released by another process.
const MAX_LEAKED: usize = 1000;
const RELEASE_POLL_INTERVAL: Duration = Duration::from_millis(2);

impl<E: Env> Servers<E> {
    /// Waits for the releases that earlier calls with a reused `token` have left to the watchdog,
    /// because those would free the lock under its new holder. Waits until `timeout_at`, or for as
    /// long as a release is retried if that is longer.
    pub(crate) async fn outwait_releases(
        &self,
        key: &Key,
        token: &Arc<str>,
        timeout_at: Instant,
    ) -> Result<(), Fault> {
        let background = &self.inbox.background;
        let until = timeout_at.max(self.env.now() + self.env.limits().retry_window());
        if background.is_releasing(key, token) {
            background.hasten_futile_releases(|it| it.keys.lock == *key && it.token == *token);
        }
        while background.is_releasing(key, token) {
            if self.env.now() >= until {
                return Err(Fault::not_sent(
                    "an earlier call with this owner token is still being undone, for at most one \
                     lease: try again later, or use a new token",
                ));
            }
            background.check_now();
            self.env.sleep_until(self.env.now() + RELEASE_POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Whether a release is still on its way to any server, even one that a quorum has outvoted. If
    /// so, the watchdog looks for the replies now.
    pub fn has_releases_in_flight(&self) -> bool {
        let background = &self.inbox.background;
        let has_any = background.pending_releases() > 0 || self.detached.has_outvoted_releases();
        if has_any {
            background.check_now();
        }
        has_any
    }

    pub(crate) fn leaked_in_doubt(&self, pending: PendingRelease) {
        let mut leaked = lock(&self.leaked);
        leaked.truncate(MAX_LEAKED - 1);
        leaked.push_front(pending);
    }

    /// Called after the release of a lock that has no guard. If a late acquire of `token` may take
    /// the lock again, the watchdog repeats the release, as it does for a guard.
    pub(crate) fn released_by_token(&self, token: &str) {
        let mut leaked = lock(&self.leaked);
        let found = leaked.iter().position(|pending| &*pending.token == token);
        let Some(pending) = found.and_then(|index| leaked.remove(index)) else { return };
        drop(leaked);
        let now = self.env.now();
        let until = now + pending.longest_lease + AFTER_LEASE;
        self.inbox.background.schedule_release(PendingRelease { until, ..pending }, now);
    }

    /// Sends `pending` to each server that may have granted its lock. The request has no deadline.
    pub(crate) fn send_release(
        &self,
        lane: Lane,
        pending: &PendingRelease,
        now: Instant,
    ) -> Dispatch<E> {
        let ask = self.ask(lane, pending.request(now), Instant::NEVER).skipping(pending.refusals);
        // A repeat mostly finds the lock gone. A batch would skip it, and it would be sent twice.
        if pending.tries > 0 { ask.alone() } else { ask }
    }

    /// Sends a release and does not wait for the reply. With an open connection, the request is
    /// written when this returns.
    pub fn release_detached(&self, mut pending: PendingRelease) {
        let background = &self.inbox.background;
        let now = self.env.now();
        let keys = pending.keys.clone();
        let open = |route: &Route<E>| route.node(&keys).current(Lane::Callers);
        if self.voters.iter().find_map(open).is_none() {
            return background.schedule_release(pending, now);
        }
        let mut ask = self.send_release(Lane::Callers, &pending, now).alone();
        let polled = Pin::new(&mut ask).poll(&mut Context::from_waker(Waker::noop()));
        // Notify waiters before this process can take the lock again.
        self.release_channel().announce_pending(&mut pending);
        // Flush now: the process may be about to exit.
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
                let release = Some((background.track_release(&pending), pending));
                self.detached.push(DetachedRequest { ask, release }, now);
                if is_awaited {
                    // Check at once: waiters are already notified, so a retry must not be delayed.
                    background.check_now();
                }
            }
        }
    }

    /// Ends the doubt about a cancelled call's votes, once a majority has answered its release. If
    /// their connections are still the callers', each server runs the release after its vote.
    pub(crate) fn settle_doubted_votes(&self, pending: &mut PendingRelease) {
        let Some(votes) = &pending.doubted_votes else { return };
        let open = |route: &Route<E>| Some(route.node(&pending.keys).current(Lane::Callers)?.id());
        if votes.iter().all(|vote| self.voters.iter().any(|route| open(route) == Some(*vote))) {
            pending.doubt = Doubt::None;
        }
    }

    /// Reports the outcome of a dropped guard's first release attempt, and the success of a release
    /// that was reported as failed.
    pub(crate) fn report_guard_release(&self, pending: &mut PendingRelease, response: &Response) {
        if let Some(label) = pending.failed_label.take_if(|_| response.reply.is_ok()) {
            let key = pending.keys.lock.clone();
            let kind = EventKind::ReleasedLate;
            self.env.report(Event { key, label, kind });
        }
        let Some(guard) = pending.guard.take() else { return };
        let kind = match &response.reply {
            Err(fault) => {
                pending.failed_label = Some(guard.label.clone());
                EventKind::NotReleased(fault.clone())
            }
            Ok(_) if pending.was_taken_away(&guard, response) => {
                EventKind::Lost { reason: LossReason::TakenAway, fence: guard.fence }
            }
            Ok(_) => EventKind::Released,
        };
        self.env.report(Event { key: pending.keys.lock.clone(), label: guard.label, kind });
    }
}
