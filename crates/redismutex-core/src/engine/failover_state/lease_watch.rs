//! The leases that a client relies on, and the check for which it returns to their servers.
//!
//! A server that has lost its data looks new, so only a client that knew it can begin the pause.
//! Nothing renews some leases, and their holders would come too late. So whenever a connection
//! closes, the watchdog checks each server at which a lease still runs.

use crate::Instant;
use crate::engine::failover_state::write_log::WriteLog;
use crate::engine::lease::Lease;
use crate::engine::lease::background::JobSchedule;
use crate::protocol::{Effect, LockKeys, Request, Verdict};
use crate::sync::{Mutex, MutexGuard, lock, rank};
use std::sync::Arc;

/// The leases of one mutex, on all its servers.
pub(crate) struct LeaseWatch {
    background: Arc<JobSchedule>,
    state: Mutex<WatchState, { rank::ABOVE_LEAF }>,
    /// Shared with each [`PendingCheck`].
    pending_checks: Arc<()>,
}

/// Exists while the check of one server has no outcome.
pub(crate) struct PendingCheck {
    _count: Arc<()>,
}

#[derive(Default)]
struct WatchState {
    writes: WriteLog,
    last_close: Instant,
    /// Whether the watchdog has to look for a restart.
    is_check_due: bool,
}

impl LeaseWatch {
    pub(crate) fn new(background: Arc<JobSchedule>) -> Self {
        Self { background, state: Mutex::default(), pending_checks: Arc::default() }
    }

    pub(crate) fn on_close(&self, now: Instant) {
        let mut state = lock(&self.state);
        state.last_close = now;
        self.check_soon(state);
    }

    pub(super) fn last_close(&self) -> Instant {
        lock(&self.state).last_close
    }

    fn check_soon(&self, mut state: MutexGuard<'_, WatchState>) {
        state.is_check_due = true;
        drop(state);
        self.background.check_now();
    }

    /// Logs the outcome of a request that was sent at `sent`. If a connection has closed since, the
    /// check that followed may have missed this write.
    fn log(&self, sent: Instant, write: impl FnOnce(&mut WriteLog)) {
        let mut state = lock(&self.state);
        write(&mut state.writes);
        if sent <= state.last_close {
            self.check_soon(state);
        }
    }

    /// Whether this client has leases to check at a server that has not answered yet. The answer of
    /// one voter or node says nothing of the others.
    pub(crate) fn is_checking(&self) -> bool {
        Arc::strong_count(&self.pending_checks) > 1
    }

    /// Whether this client has a lease that is not released, over or lost. The log may outlast a
    /// holder, because it also has the renewals that did not count.
    pub(super) fn has_running(&self, now: Instant) -> bool {
        let state = lock(&self.state);
        let running = state.writes.running_count(now);
        let held = state.writes.held_after(now);
        drop(state);
        running > held.iter().filter(|lease| lease.loss_at(now).is_some()).count()
    }

    pub(crate) fn pending_check(&self) -> PendingCheck {
        PendingCheck { _count: self.pending_checks.clone() }
    }

    pub(crate) fn take_due_check(&self) -> bool {
        std::mem::take(&mut lock(&self.state).is_check_due)
    }

    /// For each value of `group_of` among the leases that run, a request for the longest one.
    pub(crate) fn longest_running<S: Ord>(
        &self,
        now: Instant,
        group_of: impl Fn(&LockKeys) -> S,
    ) -> Vec<Request> {
        let state = lock(&self.state);
        if !state.writes.has_running(now) {
            return Vec::new();
        }
        // `group_of` may lock a cluster's slot map, so it gets a copy of the log.
        let writes = state.writes.clone();
        drop(state);
        let longest = writes.longest_running(now, group_of);
        longest.into_iter().map(|(keys, length)| Request::unsent_renewal(keys, length)).collect()
    }

    /// Logs a grant that was last requested at `sent`. `giver` is the owner token that an adoption
    /// has replaced.
    pub(crate) fn on_grant(&self, lease: &Arc<Lease>, giver: Option<&Arc<str>>, sent: Instant) {
        self.log(sent, |writes| {
            giver.into_iter().for_each(|giver| writes.on_end(&lease.keys.lock, giver));
            writes.on_grant(lease, sent);
        });
    }

    pub(crate) fn on_written(&self, request: &Request) {
        if let Some(token) = request.released_token() {
            lock(&self.state).writes.on_end(&request.keys.lock, token);
        }
    }

    /// Logs the outcome of a renewal or an extension that was sent at `sent`.
    pub(crate) fn on_verdict(&self, request: &Request, verdict: Verdict, sent: Instant) {
        let (Effect::Lengthens | Effect::Replaces, Some((token, _))) =
            (request.effect(), request.lease())
        else {
            return;
        };
        // Nobody relies on a stand-in, so it must not keep its client at a replaced primary.
        if request.is_reclaim() {
            return;
        }
        match verdict {
            Verdict::Done => self.log(sent, |writes| writes.on_extension(request, sent)),
            Verdict::NotOurs => lock(&self.state).writes.on_end(&request.keys.lock, token),
            _ => {}
        }
    }
}
