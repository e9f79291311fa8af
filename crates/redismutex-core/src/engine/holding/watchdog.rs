//! The watchdog of one mutex: renews its leases and retries releases that failed.
//!
//! One future that waits for many replies at a time: no renewal waits for another one's reply, nor
//! for a release.

use crate::engine::failover::restore_claim::RestoreClaim;
use crate::engine::lease::background::Job;
use crate::engine::servers::dispatch::Detached;
use crate::engine::{Dispatch, Env, Event, EventKind, Lane, Lease, Servers};
use crate::machine::{Extended, Extension, PendingRelease, Response, RoundTrip};
use crate::{ConnectionId, Instant};
use std::collections::VecDeque;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

/// Where more leases are due at once, none is renewed over a second connection as well.
const MAX_RENEWALS_WITH_SPARE: usize = 10;
/// Most requests under way at a time.
const MAX_IN_FLIGHT: usize = 2000;
/// How long the reply to a release may take.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(1);

/// Renews leases and sends late releases. Ends when its mutex was dropped and no release is left.
pub struct Watchdog<E: Env> {
    servers: Arc<Servers<E>>,
    /// In the order in which they were sent.
    under_way: VecDeque<UnderWay<E>>,
    round_trip: RoundTrip,
    sleep: Option<(Instant, E::Sleep)>,
}

struct UnderWay<E: Env> {
    ask: Dispatch<E>,
    work: Work,
    since: Instant,
    timeout: Duration,
    /// Not polled yet, so perhaps not sent.
    is_new: bool,
}

impl<E: Env> UnderWay<E> {
    fn new(ask: Dispatch<E>, work: Work, since: Instant, timeout: Duration) -> Self {
        Self { ask, work, since, timeout, is_new: true }
    }
}

enum Work {
    Renew(u64, Arc<Lease>, Extension),
    /// Over the callers' connection. An executor may not read it, so a missing reply does not mean
    /// that the server is down.
    Spare(u64, Arc<Lease>, Extension),
    Release(u64, PendingRelease),
    /// Its caller was cancelled.
    Nothing,
}

impl<E: Env> Watchdog<E> {
    /// The background of the mutex with these servers.
    pub fn new(servers: Arc<Servers<E>>) -> Self {
        let (under_way, round_trip) = (VecDeque::new(), RoundTrip::default());
        Self { servers, under_way, round_trip, sleep: None }
    }

    /// Sends what is due, and takes over what callers have sent. Returns whether there was
    /// anything.
    fn begin(&mut self, now: Instant) -> bool {
        let room = self.room();
        // First: what is left to us after this is looked at in the next turn.
        let mut due = self.servers.inbox().background.take_due(now, room);
        for Detached { ask, release } in self.servers.take_detached() {
            let work = release.map_or(Work::Nothing, |(id, pending)| Work::Release(id, pending));
            self.under_way.push_back(UnderWay::new(ask, work, now, RELEASE_TIMEOUT));
        }
        let began = !due.is_empty();
        // Renewals first: a late release harms less than a late renewal.
        due.sort_by_key(|(_, job)| matches!(job, Job::Release(_)));
        let has_few = due.len() + self.under_way.len() <= MAX_RENEWALS_WITH_SPARE;
        for (id, job) in due {
            self.start(id, job, now, has_few);
        }
        began
    }

    /// How many more jobs may begin. Requests whose callers are gone do not count.
    fn room(&self) -> usize {
        let mut in_flight = self.under_way.len();
        if in_flight >= MAX_IN_FLIGHT {
            in_flight -=
                self.under_way.iter().filter(|it| matches!(it.work, Work::Nothing)).count();
        }
        MAX_IN_FLIGHT.saturating_sub(in_flight)
    }

    fn start(&mut self, id: u64, job: Job, now: Instant, has_few: bool) {
        let mut holder = None;
        let (request, work, timeout) = match job {
            Job::Renew(lease) => {
                let replaces = self.servers.replaces_leases(&lease.keys);
                let Some(extension) = lease.renew(now, replaces) else {
                    // Released, or held for `max_hold`: the lease expires.
                    return self.servers.inbox().background.forget(id);
                };
                holder = Some(RestoreClaim { lease: lease.clone(), releases: false });
                let request = lease.request(&extension);
                let timeout = self.round_trip.renewal_timeout(lease.expiry(), lease.remaining(now));
                // The lease may end before the background has a connection.
                if has_few
                    && self.servers.has_callers_only(&lease.keys)
                    && let Some(spare) = lease.renew(now, replaces)
                {
                    let ask = self.servers.ask(Lane::Callers, request.clone(), Instant::NEVER);
                    let ask = ask.made_for(holder.clone());
                    let work = Work::Spare(id, lease.clone(), spare);
                    self.under_way.push_back(UnderWay::new(ask, work, now, timeout));
                }
                (request, Work::Renew(id, lease, extension), timeout)
            }
            Job::Release(pending) => {
                (pending.request(), Work::Release(id, *pending), RELEASE_TIMEOUT)
            }
        };
        let ask = self.servers.ask(Lane::Background, request, Instant::NEVER).made_for(holder);
        self.under_way.push_back(UnderWay::new(ask, work, now, timeout));
    }

    /// Handles the replies that have arrived and the requests that have timed out. Returns whether
    /// there was any.
    fn settle(&mut self, now: Instant, cx: &mut Context<'_>) -> bool {
        let before = self.under_way.len();
        // Replies come in order: after a missing one, none of the same connection is there.
        let mut missing: Vec<(ConnectionId, Instant)> = Vec::new();
        for _ in 0..before {
            let Some(mut it) = self.under_way.pop_front() else { break };
            let is_later = it.ask.awaits().is_some_and(|(connection, sent)| {
                missing.iter().any(|(other, since)| *other == connection && *since <= sent)
            });
            let is_later = is_later && !it.is_new;
            it.is_new = false;
            let polled = if is_later { Poll::Pending } else { Pin::new(&mut it.ask).poll(cx) };
            let answered = match polled {
                Poll::Ready(answered) => {
                    // A request that failed may have waited for a connection, or for nothing.
                    if answered.reply.is_ok() {
                        let took = answered.sent.until(answered.read).max(Duration::from_millis(1));
                        self.round_trip.measured(now, took);
                    }
                    answered
                }
                Poll::Pending if now >= it.since + it.timeout => {
                    if !matches!(it.work, Work::Spare(..)) {
                        it.ask.suspect(it.timeout);
                    }
                    it.ask.given_up(now)
                }
                Poll::Pending => {
                    if !is_later && let Some((connection, sent)) = it.ask.awaits() {
                        match missing.iter_mut().find(|(other, _)| *other == connection) {
                            Some((_, since)) => *since = sent.min(*since),
                            None => missing.push((connection, sent)),
                        }
                    }
                    self.under_way.push_back(it);
                    continue;
                }
            };
            self.answered(&it.ask, it.work, answered);
        }
        self.under_way.len() < before
    }

    fn answered(&self, ask: &Dispatch<E>, work: Work, answered: Response) {
        let now = self.servers.env().now();
        match work {
            Work::Renew(id, lease, extension) => {
                self.renewed(now, ask, id, lease, &extension, answered);
            }
            Work::Spare(id, lease, extension) if answered.reply.is_ok() => {
                self.renewed(now, ask, id, lease, &extension, answered);
            }
            Work::Spare(_, lease, extension) => {
                if let Some((when, connection)) = ask.written() {
                    lease.written(when, &extension, connection);
                }
                lease.abandoned(now, &extension);
            }
            Work::Release(id, pending) => self.released(now, id, pending, &answered),
            Work::Nothing => {}
        }
    }

    fn renewed(
        &self,
        now: Instant,
        ask: &Dispatch<E>,
        id: u64,
        lease: Arc<Lease>,
        extension: &Extension,
        answered: Response,
    ) {
        if let Some((when, connection)) = ask.written() {
            lease.written(when, extension, connection);
        }
        let fault = answered.reply.as_ref().err().cloned();
        let (extended, news) = lease.answered(now, extension, answered);
        let background = &self.servers.inbox().background;
        let what = match (extended, fault) {
            (Extended::Lasts(next), _) => {
                background.again(id, Job::Renew(lease.clone()), next);
                Some(EventKind::Renewed)
            }
            // At the deadline it ends there, unless another request has proved it meanwhile.
            (Extended::RetryAt(when), Some(fault)) => {
                background.again(id, Job::Renew(lease.clone()), when);
                Some(EventKind::RenewalFailed { fault, left: lease.remaining(now) })
            }
            _ => {
                background.forget(id);
                news.map(|reason| EventKind::Lost { reason, fence: lease.fence })
            }
        };
        if let Some(what) = what {
            self.servers.env().report(lease.event(what));
        }
    }

    fn released(&self, now: Instant, id: u64, mut pending: PendingRelease, answered: &Response) {
        let background = &self.servers.inbox().background;
        self.servers.tell_end(&mut pending, answered);
        if answered.reply.is_ok() {
            self.servers.release_channel().announce_pending(&mut pending);
        }
        if let Some(when) = pending.answered(now, answered) {
            return background.again(id, Job::Release(pending.into()), when);
        }
        background.released(answered.reply.is_err());
        if answered.reply.is_ok() && pending.tries > 0 {
            let (key, what) = (pending.keys.lock.clone(), EventKind::ReleasedLate);
            self.servers.env().report(Event { key, label: "".into(), what });
        }
    }
}

impl<E: Env> Future for Watchdog<E> {
    type Output = ();

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let this = self.get_mut();
        let (servers, env) = (this.servers.clone(), this.servers.env().clone());
        loop {
            let now = env.now();
            let began = this.begin(now);
            for node in servers.nodes() {
                // First: nobody else may have read the replies whose absence is judged next.
                node.read_if_idle();
            }
            if this.settle(now, cx) || began {
                continue;
            }
            if this.under_way.is_empty() && servers.inbox().background.is_over() {
                return Poll::Ready(());
            }
            let timeouts = this.under_way.iter().map(|it| it.since + it.timeout);
            let until = timeouts.min().unwrap_or(Instant::NEVER);
            let has_room = this.room() > 0;
            let until = servers.inbox().background.sleep(cx.waker(), until, has_room);
            if this.sleep.as_ref().is_none_or(|(when, _)| *when != until) {
                this.sleep = Some((until, env.sleep_until(until)));
            }
            if let Some((_, sleep)) = &mut this.sleep
                && Pin::new(sleep).poll(cx).is_pending()
            {
                return Poll::Pending;
            }
            this.sleep = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::Route;
    use crate::engine::test_env::TestEnv;
    use crate::protocol::LockKeys;
    use std::sync::mpsc;
    use std::task::Waker;

    /// The thread that polls the watchdog may be the one that reads the replies.
    #[test]
    #[expect(clippy::disallowed_methods, reason = "a watchdog that spins must not hang the test")]
    fn watchdog_with_more_due_than_may_be_in_flight_waits_for_replies() {
        let (done, is_done) = mpsc::channel();
        std::thread::spawn(move || {
            let (env, inbox) = (TestEnv::default(), Arc::default());
            let route = Route::server(env.clone(), Arc::clone(&inbox));
            let servers = Servers::new(env, Arc::clone(&inbox), "process".into(), vec![route]);
            let keys = Arc::new(LockKeys::of(b"key").unwrap());
            for number in 0..=MAX_IN_FLIGHT {
                let token = number.to_string().into();
                let pending = PendingRelease::new(keys.clone(), token, Instant::NEVER);
                inbox.background.give_back(pending, Instant(0));
            }
            let mut watchdog = Watchdog::new(Arc::new(servers));
            let mut cx = Context::from_waker(Waker::noop());
            let _ = done.send(Pin::new(&mut watchdog).poll(&mut cx).is_pending());
        });
        assert_eq!(is_done.recv_timeout(Duration::from_secs(20)), Ok(true));
    }
}
