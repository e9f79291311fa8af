//! The client's part in the short pause, with which a single server gets over a restart.
//!
//! The server cannot show that it has lost nothing. So it pauses for a few seconds, in which every
//! client with a running lease reconnects and reports its writes. If one is missing, the server
//! pauses for the full time.
//!
//! [`RestartWatch`] keeps four facts, of which [`request`](RestartWatch::request) and the callers'
//! time limits are made:
//!
//! | field | set by | cleared by | decides |
//! |---|---|---|---|
//! | `is_host_silent` | giving up a silent connection | any sign of the host | whether a restart counts as missed, so that this client begins no short pause |
//! | `pause` | a report, a paused acquire, the end of a yield | a restart | once it is over: that a missing era record begins no new pause |
//! | `full_until` | a full pause | time alone, not a restart | that this client accepts no short pause |
//! | `short_wait` | a short pause, a yield | a full pause | the time that a wait gets back |

use crate::Instant;
use crate::engine::connection::Connection;
use crate::engine::failover_state::lease_watch::LeaseWatch;
use crate::engine::failover_state::protection::Protection;
use crate::engine::failover_state::server_state::{ServerState, ServerWatch};
use crate::lease::ROUNDING_MARGIN;
use crate::protocol::failover::EraReport;
use crate::protocol::failover::short_pause::{AcceptedPause, SHORT_PAUSE, ShortPauseRequest};
use crate::sync::{Mutex, lock, rank};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

/// A connection that closed at most this long after the server's start counts as closed before it.
/// The uptime is in whole seconds, and a busy process notices a close late.
const CLOSE_TOLERANCE: Duration = Duration::from_secs(2);

/// Two waits count as one if the second begins within this time, which its requests need.
const ADJOINING: Duration = Duration::from_millis(500);

/// The pauses that a client of a single server has met, and whether it accepts a short one. Whether
/// the server has restarted is a [`ServerState`].
pub(crate) struct RestartWatch {
    leases: Arc<LeaseWatch>,
    state: Mutex<RestartState, { rank::RESTART_WATCH }>,
}

#[derive(Default)]
struct RestartState {
    /// Whether this client has given up a silent connection, and has had no sign of the host since.
    is_host_silent: bool,
    /// The last known pause of the server's process.
    pause: Option<KnownPause>,
    /// The time in which this client has waited for the last short pause, or for returning holders.
    short_wait: Option<Range<Instant>>,
    /// The end of the last full pause. It outlives a second crash, which may lose its record.
    full_until: Instant,
}

#[derive(Clone, Copy)]
struct KnownPause {
    end: Instant,
    is_short: bool,
}

impl RestartState {
    /// Takes the rest of a pause from the reply to a request that was sent at `sent`.
    fn set_pause(&mut self, sent: Instant, left: Duration, is_short: bool) {
        // The earliest end, so that the pause is known to be over by the time of a grant.
        self.pause = Some(KnownPause { end: (sent + left).earlier(ROUNDING_MARGIN), is_short });
        if !is_short {
            self.full_until = sent + left;
        }
        // A pause that is over takes back no time that a wait was given.
        if left.is_zero() {
            return;
        }
        if is_short {
            self.add_short_wait(sent..sent + left);
        } else {
            self.short_wait = None;
        }
    }

    /// A new client may wait for the holders, and then for the pause that those have begun.
    fn add_short_wait(&mut self, wait: Range<Instant>) {
        debug_assert!(wait.start <= wait.end);
        let earlier = self.short_wait.take().filter(|it| wait.start <= it.end + ADJOINING);
        let start = earlier.map_or(wait.start, |it| it.start.min(wait.start));
        self.short_wait = Some(start.max(wait.end.earlier(SHORT_PAUSE * 2))..wait.end);
    }
}

impl RestartWatch {
    pub(crate) fn new(leases: Arc<LeaseWatch>) -> Self {
        Self { leases, state: Mutex::default() }
    }

    /// A host that has vanished closes no connection, so its holders may not have noticed it.
    pub(crate) fn set_host_silent(&self, is_silent: bool) {
        lock(&self.state).is_host_silent = is_silent;
    }

    /// Takes a connection to another process than the last. `is_connected`: the former one has not
    /// closed all of its connections. Returns whether this client has missed the disconnect.
    pub(super) fn on_restart(&self, connection: &impl Connection, is_connected: bool) -> bool {
        let mut state = lock(&self.state);
        let read = connection.last_reply();
        self.leases.report_from(read);
        state.pause = None;
        let closed_for = self.leases.last_close().until(read) + CLOSE_TOLERANCE;
        let closed_late = connection.facts().uptime.is_none_or(|up| closed_for < up);
        is_connected || closed_late || state.is_host_silent
    }

    /// Takes the time for which this client is [`ServerState::Yielding`].
    pub(super) fn on_yield(&self, wait: Range<Instant>) {
        lock(&self.state).add_short_wait(wait);
    }

    /// The wait that ended at `end` counts as a short pause, unless the server has reported
    /// another. So the client that has yielded begins no pause itself: see
    /// [`request`](Self::request).
    pub(super) fn on_yield_over(&self, end: Instant) {
        lock(&self.state).pause.get_or_insert(KnownPause { end, is_short: true });
    }

    /// See [`Servers::short_pause_since`](crate::engine::Servers::short_pause_since).
    pub(crate) fn short_pause_since(&self, started: Instant) -> Duration {
        let wait = lock(&self.state).short_wait.clone();
        wait.map_or(Duration::ZERO, |wait| wait.start.max(started).until(wait.end))
    }

    /// What a `check_era.lua` that is sent at `now` tells `short_pause.lua`.
    pub(super) fn request(
        &self,
        protection: &Protection,
        server: &ServerWatch,
        now: Instant,
    ) -> ShortPauseRequest {
        let missed_disconnect =
            server.state() == ServerState::Restarted { missed_disconnect: true };
        let state = lock(&self.state);
        let needs_full = !protection.has_short_pause || now < state.full_until;
        let writes = if needs_full { None } else { self.leases.writes_to_report(now) };
        let accepted = match writes {
            None => AcceptedPause::Full,
            Some(_) if missed_disconnect => AcceptedPause::ShortIfBegun,
            Some(_) => AcceptedPause::Short,
        };
        // After a pause or a yield, this client only obeys a record that another has written, so a
        // flush begins no new pause. But a gate that checks the server's role needs a record.
        let is_pause_over = state.pause.is_some_and(|pause| pause.end <= now);
        let only_if_recorded = is_pause_over && !server.writes_as_replica();
        ShortPauseRequest { accepted, only_if_recorded, writes: writes.unwrap_or_default() }
    }

    /// Takes the reply to a `check_era.lua` that was sent at `asked`, unless that was refused.
    pub(super) fn on_report(&self, report: Option<&EraReport>, asked: Instant) {
        self.leases.on_checked(asked);
        if let Some(report) = report {
            lock(&self.state).set_pause(asked, report.left, report.is_short());
        }
    }

    /// Takes the rest of a pause that an acquire has met, and returns whether that pause is short.
    /// Another client may have made it full since the last report.
    pub(crate) fn on_pause(&self, sent: Instant, left: Duration) -> bool {
        let mut state = lock(&self.state);
        let is_short = left <= SHORT_PAUSE && state.pause.is_some_and(|pause| pause.is_short);
        state.set_pause(sent, left, is_short);
        is_short
    }
}
