//! What a client knows of one server: whether that may have forgotten grants.
//!
//! | event | from | to |
//! |---|---|---|
//! | A handshake shows another `run_id`. | any | `Restarted` |
//! | A handshake shows that a single server was a replica and has been promoted since the last one. | any | `Restarted` |
//! | The first handshake finds the server loading, or started after this client found it down. | any | `Restarted` |
//! | The first handshake finds an era record with a pause, or from before the server's start. | `Intact`, `Yielding` | `Suspect` |
//! | A handshake finds a recent promotion that has no pause yet. | `Intact`, `Yielding` | `Suspect` |
//! | The first handshake finds none of these, but a young single server with data and no record. | `Intact` | `Yielding` |
//! | The same without data, if this client has default settings and found it down for under a second. | `Intact` | `Yielding` |
//! | That server is 3 s old. | `Yielding` | `Suspect` |
//! | `check_era.lua` reports a pause, or a short one that may still become full. | all but `Yielding` | `Suspect` |
//! | It reports neither, or is refused, of which the client warns. | all but `Yielding` | `Intact` |
//!
//! So a handshake only ever adds doubt, and only the server's reply takes it away. Where INFO is
//! refused, every handshake counts as the first.

use crate::Instant;
use crate::deployment::DEFAULT_LONGEST_LEASE;
use crate::engine::connection::{Promotion, ServerFacts};
use crate::engine::failover_state::protection::LongestLease;
use crate::sync::{Mutex, lock, rank};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// Servers subtract two times in whole seconds, so an uptime or an age may be wrong by this much.
pub(super) const UPTIME_ERROR: Duration = Duration::from_secs(1);
/// A client that starts together with its new server finds it down for less than this. No more may
/// be excused: living holders would then come too late for the server's first 3 s.
const BRIEF_OUTAGE: Duration = Duration::from_secs(1);

/// What a client concludes about a server. A later variant is a greater doubt.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ServerState {
    /// Nothing shows that it has forgotten a grant, or its pause is over.
    #[default]
    Intact,
    /// It has just started, and this new client cannot tell whether it is new or has restarted.
    /// So the client sends no acquire, and leaves the server to holders that may return.
    Yielding { until: Instant },
    /// It is in its failover pause, or `check_era.lua` has yet to decide whether it needs one.
    Suspect,
    /// As `Suspect`, and this client has seen it restart. `check_era.lua` has to be told, because
    /// an emptied server does not know.
    Restarted {
        /// Whether the old process has ended without this client being told. Holders may then not
        /// know either, so this client begins no short pause.
        missed_disconnect: bool,
    },
}

/// One term of a server process as the primary, as a handshake has identified it.
#[derive(Clone, Copy, Default)]
pub(super) struct ServerRun<'a> {
    /// `None` if INFO is refused.
    pub(super) id: Option<&'a str>,
    /// See [`ServerFacts::promoted_history`]. `None` unless this is a single server, because the
    /// scripts of all others notice a promotion themselves.
    pub(super) promotion: Option<u64>,
    /// When the handshake has read these.
    pub(super) read: Instant,
}

/// What one handshake has shown.
#[derive(Default)]
pub(super) struct Sighting<'a> {
    pub(super) run: ServerRun<'a>,
    pub(super) facts: ServerFacts,
    /// As in [`ServerState::Restarted`].
    pub(super) missed_disconnect: bool,
    /// Whether the server's outage is excused, because it may have been its first start.
    pub(super) excuses_outage: bool,
    /// In a cluster, the start of an outage at another address that may have hit this server too.
    pub(super) shared_outage: Option<Instant>,
    /// For a server to which the client yields unless it has a greater doubt: when it is 3 s old.
    pub(super) young_until: Option<Instant>,
}

/// Keeps the [`ServerState`] of one server up to date.
#[derive(Default)]
pub(crate) struct ServerWatch {
    known: Mutex<Knowledge, { rank::SERVER_WATCH }>,
    /// Whether the state is `Suspect` or `Restarted`. Every request reads this and the next, so
    /// they need no lock.
    is_suspect: AtomicBool,
    is_yielding: AtomicBool,
    /// Whether the server accepts writes as a replica. If so, the scripts have to check its role.
    writes_as_replica: AtomicBool,
    /// Whether the last handshake was denied the era record.
    denies_record: AtomicBool,
}

/// The state, and what the next handshake is compared with.
#[derive(Default)]
struct Knowledge {
    state: ServerState,
    /// The server's last `run_id`, if INFO reports one.
    run_id: Option<Arc<str>>,
    /// The last [`ServerRun::promotion`] of that process.
    promotion: Option<u64>,
    /// The last [`ServerFacts::history`].
    history: Option<u64>,
    /// When a handshake last showed another promotion of the same process.
    failback_seen: Instant,
    /// The start of the current outage: the first attempt to connect that found no server.
    down_since: Option<Instant>,
    /// Whether an outage before the first handshake is the only sign of a restart.
    may_be_first_start: bool,
}

impl Knowledge {
    fn is_other(&self, run_id: Option<&str>) -> bool {
        self.run_id.as_deref().zip(run_id).is_some_and(|(last, new)| last != new)
    }

    /// Whether the known process has been a replica, and is the primary again.
    fn is_failback(&self, run: ServerRun<'_>) -> bool {
        let is_same_process = run.id.is_some() && run.id == self.run_id.as_deref();
        // Every promotion draws a new history. A server that has loaded a snapshot looks promoted
        // too, but keeps the history that it showed while it was loading.
        let is_new_history = run.promotion != self.promotion && run.promotion != self.history;
        is_same_process && run.promotion.is_some() && is_new_history
    }

    /// Whether `run` has ended before the last handshake.
    fn is_former(&self, run: ServerRun<'_>) -> bool {
        // A promotion that is gone alone proves nothing, because a first replica clears it.
        let precedes_failback = run.promotion != self.promotion && run.read < self.failback_seen;
        self.is_other(run.id) || precedes_failback
    }

    /// The doubt that `sighting` alone gives.
    fn judge(&self, sighting: &Sighting<'_>, now: Instant, longest: LongestLease) -> ServerState {
        let Sighting { facts, missed_disconnect, .. } = *sighting;
        let is_promotion_recent = facts.promotion.is_some_and(|promotion| match promotion {
            Promotion::Before(age) => age < longest.length + UPTIME_ERROR,
            // The failover may be months old, so only a client that opted in pauses for it.
            Promotion::Undated => longest.is_declared,
        });
        // Other clients may have recorded a shorter pause than this one has declared.
        let is_in_own_pause =
            longest.is_declared && facts.pause_age.is_some_and(|age| age <= longest.length);
        // A restart that is older than every lease needs no pause.
        let longest_outage = longest.length.max(DEFAULT_LONGEST_LEASE);
        let down_since = [self.down_since, sighting.shared_outage].into_iter().flatten().min();
        let outage = down_since.map(|since| since.until(now).min(longest_outage));
        let has_started_in_outage = !sighting.excuses_outage
            && facts
                .uptime
                .zip(outage)
                .is_some_and(|(uptime, outage)| uptime < outage + UPTIME_ERROR);
        let restarted = ServerState::Restarted { missed_disconnect };
        match self.run_id.as_deref().zip(sighting.run.id) {
            Some((last, new)) if last != new => restarted,
            Some(_) if self.is_failback(sighting.run) => restarted,
            None if self.run_id.is_none() && (has_started_in_outage || facts.is_loading) => {
                restarted
            }
            // Without two run ids to compare, trust what other clients have stored.
            None if facts.has_unsettled_record || is_in_own_pause => ServerState::Suspect,
            _ if is_promotion_recent => ServerState::Suspect,
            _ => sighting
                .young_until
                .map_or(ServerState::Intact, |until| ServerState::Yielding { until }),
        }
    }
}

impl ServerWatch {
    pub(super) fn state(&self) -> ServerState {
        lock(&self.known).state
    }

    /// Whether a handshake has reported a `run_id`, with which the next one can be compared.
    pub(super) fn knows_run_id(&self) -> bool {
        lock(&self.known).run_id.is_some()
    }

    /// The `run_id` of the last handshake that has reported one.
    pub(crate) fn run_id(&self) -> Option<Arc<str>> {
        lock(&self.known).run_id.clone()
    }

    /// Whether a handshake has shown `run_id` before.
    pub(super) fn knows_process(&self, run_id: Option<&str>) -> bool {
        run_id.is_some() && lock(&self.known).run_id.as_deref() == run_id
    }

    /// Whether the `run` of a new connection has begun since the last handshake.
    pub(super) fn is_later(&self, run: ServerRun<'_>) -> bool {
        let known = lock(&self.known);
        known.is_other(run.id) || known.is_failback(run)
    }

    /// Whether the `run` of an older connection has ended before the last handshake.
    pub(super) fn is_former(&self, run: ServerRun<'_>) -> bool {
        lock(&self.known).is_former(run)
    }

    /// The start of the server's current outage.
    pub(super) fn down_since(&self) -> Option<Instant> {
        lock(&self.known).down_since
    }

    /// Whether this client has found the server down, but only within the last second.
    pub(super) fn has_brief_outage(&self, now: Instant) -> bool {
        self.down_since().is_some_and(|since| since.until(now) < BRIEF_OUTAGE)
    }

    pub(super) fn may_be_first_start(&self) -> bool {
        lock(&self.known).may_be_first_start
    }

    pub(super) fn denies_record(&self) -> bool {
        self.denies_record.load(Ordering::Relaxed)
    }

    pub(super) fn writes_as_replica(&self) -> bool {
        self.writes_as_replica.load(Ordering::Relaxed)
    }

    /// Whether even a server that no replica replaces needs the scripts' failover check.
    pub(super) fn needs_gate(&self) -> bool {
        self.is_suspect.load(Ordering::Relaxed) || self.writes_as_replica()
    }

    /// Takes an attempt to connect that began at `begun`, and found no server.
    pub(super) fn on_unreachable(&self, begun: Instant) {
        lock(&self.known).down_since.get_or_insert(begun);
    }

    /// Looks for a restart or a recent promotion, and returns the new state.
    pub(super) fn on_handshake(
        &self,
        sighting: &Sighting<'_>,
        now: Instant,
        longest: LongestLease,
    ) -> ServerState {
        let Sighting { run, facts, .. } = *sighting;
        self.writes_as_replica.store(facts.writes_as_replica, Ordering::Relaxed);
        self.denies_record.store(facts.denies_record, Ordering::Relaxed);
        let known = &mut *lock(&self.known);
        let state = known.judge(sighting, now, longest).max(known.state);
        debug_assert!(
            !sighting.missed_disconnect
                || state == ServerState::Restarted { missed_disconnect: true }
        );
        known.down_since = None;
        if known.run_id.is_none() {
            let has_data = facts.is_loading || facts.has_just_loaded || facts.has_unsettled_record;
            known.may_be_first_start = matches!(state, ServerState::Restarted { .. }) && !has_data;
        } else if known.is_other(run.id) {
            known.may_be_first_start = false;
        }
        if known.is_failback(run) {
            known.failback_seen = run.read;
        }
        if run.promotion.is_some() || known.is_other(run.id) {
            known.promotion = run.promotion;
        }
        if let Some(run_id) = run.id {
            known.run_id = Some(run_id.into());
            known.history = facts.history;
        }
        self.set(known, state);
        state
    }

    /// How long an acquire still has to leave the server to the holders. When that time is over,
    /// calls `on_end` once. The next request then asks, because a holder may have begun a pause.
    ///
    /// `on_end` runs under the mutex, so that no request sees the end of the yield before it has.
    pub(super) fn yields_for(
        &self,
        now: Instant,
        on_end: impl FnOnce(Instant),
    ) -> Option<Duration> {
        if !self.is_yielding.load(Ordering::Acquire) {
            return None;
        }
        let known = &mut *lock(&self.known);
        let ServerState::Yielding { until } = known.state else { return None };
        if now < until {
            return Some(now.until(until));
        }
        on_end(until);
        self.set(known, ServerState::Suspect);
        None
    }

    /// Takes the reply of `check_era.lua` for the whole server. Only a reply makes a server
    /// `Intact`, not the clock: another client may lengthen the pause.
    ///
    /// The reply says nothing about a run that has followed `run`.
    pub(super) fn on_era(&self, run: Option<ServerRun<'_>>, is_paused: bool) {
        let known = &mut *lock(&self.known);
        match known.state {
            _ if run.is_some_and(|run| known.is_former(run)) => {}
            ServerState::Yielding { .. } => {}
            _ if is_paused => self.set(known, ServerState::Suspect),
            _ => {
                known.may_be_first_start = false;
                self.set(known, ServerState::Intact);
            }
        }
    }

    /// Takes a recorded pause that the client has read without `check_era.lua`.
    pub(super) fn on_recorded_pause(&self) {
        let known = &mut *lock(&self.known);
        self.set(known, known.state.max(ServerState::Suspect));
    }

    fn set(&self, known: &mut Knowledge, state: ServerState) {
        known.state = state;
        self.is_suspect.store(state >= ServerState::Suspect, Ordering::Relaxed);
        // A thread that sees the end of a yield must also see `is_suspect`.
        self.is_yielding.store(matches!(state, ServerState::Yielding { .. }), Ordering::Release);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LONGEST: LongestLease =
        LongestLease { length: DEFAULT_LONGEST_LEASE, is_declared: false };
    const RESTARTED: ServerState = ServerState::Restarted { missed_disconnect: false };

    fn run(id: &str, promotion: Option<u64>, read: u64) -> ServerRun<'_> {
        ServerRun { id: Some(id), promotion, read: Instant(read) }
    }

    fn after(runs: &[ServerRun<'_>]) -> ServerWatch {
        let watch = ServerWatch::default();
        for &run in runs {
            watch.on_handshake(&Sighting { run, ..Sighting::default() }, run.read, LONGEST);
        }
        watch
    }

    /// One thread may take that reply while another takes the later handshake.
    #[test]
    fn reply_of_the_old_run_does_not_clear_the_new_one() {
        for [old, new] in [
            [run("old", None, 1), run("new", None, 2)],
            [run("same", None, 1), run("same", Some(7), 2)],
            [run("same", Some(6), 1), run("same", Some(7), 2)],
        ] {
            let watch = after(&[old, new]);
            watch.on_era(Some(old), false);
            assert_eq!(watch.state(), RESTARTED);
            watch.on_era(Some(new), false);
            assert_eq!(watch.state(), ServerState::Intact);
        }
    }

    #[test]
    fn end_of_a_load_is_no_failback_unless_the_history_has_changed() {
        for (history, state) in [(7, ServerState::Intact), (8, RESTARTED)] {
            let facts =
                ServerFacts { is_loading: true, history: Some(7), ..ServerFacts::default() };
            let loading = Sighting { run: run("same", None, 1), facts, ..Sighting::default() };
            let loaded = Sighting { run: run("same", Some(history), 2), ..Sighting::default() };
            let watch = ServerWatch::default();
            assert_eq!(watch.on_handshake(&loading, Instant(1), LONGEST), RESTARTED);
            watch.on_era(Some(loading.run), false);
            assert_eq!(watch.on_handshake(&loaded, Instant(2), LONGEST), state);
        }
    }

    #[test]
    fn first_replica_of_a_promoted_server_is_no_failback() {
        let promoted = run("same", Some(7), 1);
        let with_replica = run("same", None, 2);
        let watch = after(&[promoted, with_replica]);
        assert_eq!(watch.state(), ServerState::Intact);
        assert!(!watch.is_former(promoted) && !watch.is_former(with_replica));
    }
}
