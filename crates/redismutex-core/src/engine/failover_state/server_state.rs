//! What a client knows of one server: whether that may have forgotten grants.
//!
//! | event | from | to |
//! |---|---|---|
//! | A handshake shows another `run_id`. | any | `Restarted` |
//! | A handshake shows that a single server was a replica and has been promoted since the last one. | any | `Restarted` |
//! | The first handshake finds the server loading. | any | `Restarted` |
//! | It finds no era record, and older declarations of longer leases than the client waits for. | any | `Restarted` |
//! | The first handshake finds an era record with a pause, or from before the server's start. | `Intact` | `Suspect` |
//! | A handshake finds a recent or undated promotion that has no pause yet. | `Intact` | `Suspect` |
//! | An acquire expects longer leases than a recent pause has covered. | `Intact` | `Suspect` |
//! | `check_era.lua` reports a pause. | any | `Suspect` |
//! | It reports none, or is refused, of which the client warns. | any | `Intact` |
//!
//! So a handshake only ever adds doubt, and only the server's reply takes it away. Where INFO is
//! refused, every handshake counts as the first.

use crate::Instant;
use crate::deployment::DEFAULT_LONGEST_LEASE;
use crate::engine::failover_state::era_cache::Era;
use crate::engine::failover_state::protection::LongestLease;
use crate::engine::server_facts::{Dataset, Promotion, RecordState, ServerFacts};
use crate::lease::ROUNDING_MARGIN;
use crate::protocol::failover::SingleServer;
use crate::protocol::failover::promotion::ADDRESS_MOVE;
use crate::sync::{Mutex, lock, rank};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// Servers subtract two times in whole seconds, so an uptime or an age may be wrong by this much.
pub(crate) const UPTIME_ERROR: Duration = Duration::from_secs(1);

/// What a client concludes about a server. A later variant is a greater doubt.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ServerState {
    /// Nothing shows that it has forgotten a grant, or its pause is over.
    #[default]
    Intact,
    /// It is in its failover pause, or `check_era.lua` has yet to decide whether it needs one.
    Suspect,
    /// As `Suspect`, and this client has seen it restart. `check_era.lua` has to be told, because
    /// an emptied server does not know.
    Restarted,
}

/// One term of a server process as the primary, as a handshake has identified it.
#[derive(Clone, Copy, Default)]
pub(super) struct ServerRun<'a> {
    /// `None` if INFO is refused.
    pub(super) id: Option<&'a str>,
    /// The replication id, if a promotion may have drawn it. `None` unless this is a single server,
    /// because the scripts of all others notice a promotion themselves.
    pub(super) promotion: Option<u64>,
    /// When the handshake has read these.
    pub(super) read: Instant,
}

/// What one handshake has shown.
#[derive(Default)]
pub(super) struct Sighting<'a> {
    pub(super) run: ServerRun<'a>,
    pub(super) facts: ServerFacts,
    /// When this client's last connection to the server closed, or now if one is still open.
    pub(super) last_close: Instant,
    /// Whether the server may have lost longer leases than this client's wait at a young server.
    pub(super) has_longer_leases: bool,
}

/// Keeps the [`ServerState`] of one server up to date.
#[derive(Default)]
pub(crate) struct ServerWatch {
    known: Mutex<Knowledge, { rank::SERVER_WATCH }>,
    /// Whether the state is `Suspect` or `Restarted`. Each request reads this without a lock.
    is_suspect: AtomicBool,
    /// Whether the server accepts writes as a replica. If so, the scripts have to check its role.
    writes_as_replica: AtomicBool,
    /// Whether the last handshake was denied the era record.
    denies_record: AtomicBool,
    /// Whether there is a [`Knowledge::recent_pause`]. Each acquire reads this without a lock.
    has_recent_pause: AtomicBool,
}

/// A pause that may have been recorded by clients with short leases only.
#[derive(Clone, Copy)]
struct RecentPause {
    /// The latest time at which it can have begun.
    since: Instant,
    /// The longest lease that it covers.
    longest: Duration,
}

impl RecentPause {
    /// Whether a `lease` that the server has forgotten could run at `now`.
    fn is_outlasted_by(self, lease: Duration, now: Instant) -> bool {
        lease > self.longest && now <= self.since + lease + ADDRESS_MOVE
    }
}

/// The state, and what the next handshake is compared with.
#[derive(Default)]
struct Knowledge {
    state: ServerState,
    /// The server's last `run_id`, if INFO reports one.
    run_id: Option<Arc<str>>,
    /// The last [`ServerRun::promotion`] of that process.
    promotion: Option<u64>,
    /// The replication id of the last handshake.
    history: Option<u64>,
    /// When a handshake last showed another promotion of the same process.
    failback_seen: Instant,
    /// The start of the current outage: the first attempt to connect that found no server.
    down_since: Option<Instant>,
    /// When the last connection to the run before this one closed, until a pause has covered that.
    former_close: Option<Instant>,
    /// When the server has last answered LOADING, until a pause has covered that.
    last_loading: Option<Instant>,
    /// The earliest end of this run's pause, as `check_era.lua` has last reported it.
    pause_end: Option<Instant>,
    /// [`Sighting::has_longer_leases`] of this run, until a pause has covered them.
    has_longer_leases: bool,
    /// The last pause, for as long as a longer lease would resume it.
    recent_pause: Option<RecentPause>,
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

    /// Whether `run` has begun since the last handshake.
    fn is_later(&self, run: ServerRun<'_>) -> bool {
        self.is_other(run.id) || self.is_failback(run)
    }

    /// Whether `run` has ended before the last handshake.
    fn is_former(&self, run: ServerRun<'_>) -> bool {
        // A promotion that is gone alone proves nothing, because a first replica clears it.
        let precedes_failback = run.promotion != self.promotion && run.read < self.failback_seen;
        self.is_other(run.id) || precedes_failback
    }

    /// The doubt that `sighting` alone gives.
    fn judge(&self, sighting: &Sighting<'_>, longest: LongestLease) -> ServerState {
        let facts = sighting.facts;
        // An address may move this long after the promotion, whatever the lease.
        let recent = longest.length.max(DEFAULT_LONGEST_LEASE) + ADDRESS_MOVE + UPTIME_ERROR;
        let is_promotion_recent = facts.promotion.is_some_and(|promotion| match promotion {
            Promotion::Before(age) => age < recent,
            Promotion::Undated => true,
        });
        let is_unsettled = facts.record == RecordState::Unsettled;
        let is_loading = facts.dataset == Dataset::Loading;
        match self.run_id.as_deref().zip(sighting.run.id) {
            _ if self.is_later(sighting.run) => ServerState::Restarted,
            None if self.run_id.is_none() && is_loading => ServerState::Restarted,
            None if self.run_id.is_none() && sighting.has_longer_leases => ServerState::Restarted,
            // Without two run ids to compare, trust what other clients have stored.
            None if is_unsettled => ServerState::Suspect,
            _ if is_promotion_recent => ServerState::Suspect,
            _ => ServerState::Intact,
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

    /// Whether the `run` of an older connection has ended before the last handshake.
    pub(super) fn is_former(&self, run: ServerRun<'_>) -> bool {
        lock(&self.known).is_former(run)
    }

    /// The start of the server's current outage.
    pub(super) fn down_since(&self) -> Option<Instant> {
        lock(&self.known).down_since
    }

    /// Whether a new client begins a pause here, for the leases that the loaded data declares.
    pub(crate) fn has_longer_leases(&self) -> bool {
        lock(&self.known).has_longer_leases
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

    /// Takes the answer LOADING, which was read at `now`.
    pub(crate) fn on_loading(&self, now: Instant) {
        lock(&self.known).last_loading = Some(now);
    }

    /// Looks for a restart or a recent promotion.
    pub(super) fn on_handshake(&self, sighting: &Sighting<'_>, longest: LongestLease) {
        let Sighting { run, facts, .. } = *sighting;
        self.writes_as_replica.store(facts.writes_as_replica, Ordering::Relaxed);
        self.denies_record.store(facts.record == RecordState::Denied, Ordering::Relaxed);
        let known = &mut *lock(&self.known);
        let state = known.judge(sighting, longest).max(known.state);
        known.down_since = None;
        if let (RecordState::Paused { age, longest }, None) = (facts.record, &known.run_id) {
            self.set_pause(known, Some(RecentPause { since: facts.read.earlier(age), longest }));
        }
        if known.is_later(run) {
            known.former_close = Some(sighting.last_close);
            known.pause_end = None;
            known.has_longer_leases = false;
        }
        known.has_longer_leases |= sighting.has_longer_leases;
        if known.is_failback(run) {
            known.failback_seen = run.read;
        }
        if run.promotion.is_some() || known.is_other(run.id) {
            known.promotion = run.promotion;
        }
        if let Some(run_id) = run.id {
            known.run_id = Some(run_id.into());
            known.history = facts.replication.history();
        }
        self.set(known, state);
    }

    /// The arguments of a `check_era.lua` that is sent to a single server at `now`.
    pub(super) fn single_server(&self, now: Instant) -> SingleServer {
        let known = lock(&self.known);
        // After a pause, this client only obeys a record that another has written, so a flush
        // begins no new pause. But a gate that checks the server's role needs a record.
        let is_pause_over = known.pause_end.is_some_and(|end| end <= now);
        SingleServer {
            former_closed: known.former_close.map(|close| close.until(now)),
            only_if_recorded: is_pause_over && !self.writes_as_replica(),
            was_loading: known.last_loading.map(|answered| answered.until(now)),
        }
    }

    /// Takes the reply of `check_era.lua` for the whole server. Only a reply makes a server
    /// `Intact`, not the clock: another client may lengthen the pause.
    ///
    /// The reply says nothing about a run that has followed `run`.
    pub(super) fn on_era(&self, run: Option<ServerRun<'_>>, era: &Era) {
        let known = &mut *lock(&self.known);
        if run.is_some_and(|run| known.is_former(run)) {
            return;
        }
        if let Some(report) = &era.report {
            known.former_close = None;
            known.last_loading = None;
            known.has_longer_leases = false;
            known.pause_end = Some((era.asked + report.left).earlier(ROUNDING_MARGIN));
        }
        let longest = era.longest();
        let pause = RecentPause { since: era.paused_until.earlier(longest), longest };
        self.set_pause(known, era.covers_lost_grants().then_some(pause));
        let state = if era.was_granting() { ServerState::Intact } else { ServerState::Suspect };
        self.set(known, state);
    }

    /// Takes a recorded pause that the client has read without `check_era.lua`.
    pub(super) fn on_recorded_pause(&self) {
        let known = &mut *lock(&self.known);
        self.set(known, known.state.max(ServerState::Suspect));
    }

    /// Takes an acquire that has to expect leases of up to `horizon`. If the last pause was too
    /// short for those, the acquire has to wait for `check_era.lua`, which resumes it.
    pub(super) fn on_acquire(&self, horizon: Duration, longest: LongestLease, now: Instant) {
        if !self.has_recent_pause.load(Ordering::Relaxed) {
            return;
        }
        let known = &mut *lock(&self.known);
        let pause = known.recent_pause.filter(|it| it.is_outlasted_by(longest.length, now));
        self.set_pause(known, pause);
        if pause.is_some_and(|it| it.is_outlasted_by(horizon, now)) {
            self.set(known, known.state.max(ServerState::Suspect));
        }
    }

    fn set_pause(&self, known: &mut Knowledge, pause: Option<RecentPause>) {
        known.recent_pause = pause;
        self.has_recent_pause.store(pause.is_some(), Ordering::Relaxed);
    }

    fn set(&self, known: &mut Knowledge, state: ServerState) {
        known.state = state;
        self.is_suspect.store(state >= ServerState::Suspect, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::server_facts::Replication;
    use crate::protocol::failover::reading::ListedReplicas;

    const LONGEST: LongestLease =
        LongestLease { length: DEFAULT_LONGEST_LEASE, is_declared: false };
    const RESTARTED: ServerState = ServerState::Restarted;

    fn no_pause() -> Era {
        Era::new(None, Instant(1), Instant(1))
    }

    fn run(id: &str, promotion: Option<u64>, read: u64) -> ServerRun<'_> {
        ServerRun { id: Some(id), promotion, read: Instant(read) }
    }

    fn after(runs: &[ServerRun<'_>]) -> ServerWatch {
        let watch = ServerWatch::default();
        for &run in runs {
            watch.on_handshake(&Sighting { run, ..Sighting::default() }, LONGEST);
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
            watch.on_era(Some(old), &no_pause());
            assert_eq!(watch.state(), RESTARTED);
            watch.on_era(Some(new), &no_pause());
            assert_eq!(watch.state(), ServerState::Intact);
        }
    }

    #[test]
    fn end_of_a_load_is_no_failback_unless_the_history_has_changed() {
        for (history, state) in [(7, ServerState::Intact), (8, RESTARTED)] {
            let listed = ListedReplicas { history: 7, ..ListedReplicas::default() };
            let facts = ServerFacts {
                dataset: Dataset::Loading,
                replication: Replication::Original(listed),
                ..ServerFacts::default()
            };
            let loading = Sighting { run: run("same", None, 1), facts, ..Sighting::default() };
            let loaded = Sighting { run: run("same", Some(history), 2), ..Sighting::default() };
            let watch = ServerWatch::default();
            watch.on_handshake(&loading, LONGEST);
            assert_eq!(watch.state(), RESTARTED);
            watch.on_era(Some(loading.run), &no_pause());
            watch.on_handshake(&loaded, LONGEST);
            assert_eq!(watch.state(), state);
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
