//! Whether a server may have forgotten grants, as far as this client's connections have shown.

use crate::deployment::DEFAULT_LONGEST_LEASE;
use crate::engine::sync::lock;
use crate::engine::{Promotion, ServerFacts};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// Servers subtract two times in whole seconds, so an uptime or an age may be wrong by this much.
const UPTIME_ERROR: Duration = Duration::from_secs(1);

/// A server's state, according to the last handshake or the last reply of `check_era.lua`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ServerState {
    /// Nothing shows that it has forgotten a grant, or its pause is over.
    #[default]
    Intact,
    /// It is in its failover pause, or `check_era.lua` has yet to decide whether it needs one.
    Suspect,
    /// As `Suspect`, and this client has seen it restart. `check_era.lua` has to be told, because
    /// an emptied server does not know.
    Restarted,
}

/// Keeps the [`ServerState`] of one server up to date.
#[derive(Default)]
pub(crate) struct ServerWatch {
    /// The state, and the server's last `run_id` if INFO reports one.
    known: Mutex<(ServerState, Option<Arc<str>>)>,
    /// Whether the state is not `Intact`. Every request reads this, so it needs no lock.
    is_suspect: AtomicBool,
    /// Whether the server accepts writes as a replica. If so, the scripts have to check its role.
    writes_as_replica: AtomicBool,
}

/// The length of the failover pause, as a client has it in its settings.
#[derive(Clone, Copy)]
pub(crate) struct LongestLease {
    pub(crate) length: Duration,
    /// Whether `longest_lease` is set, instead of being the default.
    pub(crate) is_declared: bool,
}

impl ServerWatch {
    pub(crate) fn state(&self) -> ServerState {
        lock(&self.known).0
    }

    /// Whether a handshake has reported a `run_id`, with which the next one can be compared.
    pub(crate) fn knows_run_id(&self) -> bool {
        lock(&self.known).1.is_some()
    }

    /// Whether `run` is another `run_id` than that of the last handshake.
    pub(crate) fn is_other(&self, run: Option<&str>) -> bool {
        lock(&self.known).1.as_deref().zip(run).is_some_and(|(last, run)| last != run)
    }

    pub(crate) fn writes_as_replica(&self) -> bool {
        self.writes_as_replica.load(Ordering::Relaxed)
    }

    /// Whether even a server that no replica replaces needs the scripts' failover check.
    pub(crate) fn needs_gate(&self) -> bool {
        self.is_suspect.load(Ordering::Relaxed) || self.writes_as_replica()
    }

    /// Looks for a restart or a recent promotion. `run` is the `run_id`, unless INFO is refused.
    /// `outage` is the time since the first failed attempt to connect.
    pub(crate) fn on_handshake(
        &self,
        run: Option<&str>,
        facts: ServerFacts,
        outage: Option<Duration>,
        longest: LongestLease,
    ) {
        self.writes_as_replica.store(facts.writes_as_replica, Ordering::Relaxed);
        let is_promotion_recent = facts.promotion.is_some_and(|promotion| match promotion {
            Promotion::Before(age) => age < longest.length + UPTIME_ERROR,
            // The failover may be months old, so only a client that opted in pauses for it.
            Promotion::Undated => longest.is_declared,
        });
        // Other clients may have recorded a shorter pause than this one has declared.
        let is_in_own_pause =
            longest.is_declared && facts.pause_age.is_some_and(|age| age <= longest.length);
        let young = outage.map(|outage| outage.min(longest.length.max(DEFAULT_LONGEST_LEASE)));
        let has_started =
            facts.uptime.zip(young).is_some_and(|(uptime, young)| uptime < young + UPTIME_ERROR);

        let (state, last_run) = &mut *lock(&self.known);
        let runs = last_run.as_deref().zip(run);
        let shown = match runs {
            Some((last, run)) if last != run => ServerState::Restarted,
            None if last_run.is_none() && (has_started || facts.is_loading) => {
                ServerState::Restarted
            }
            // Without two run ids to compare, trust what other clients have stored.
            None if facts.has_unsettled_record || is_in_own_pause => ServerState::Suspect,
            _ if is_promotion_recent => ServerState::Suspect,
            _ => ServerState::Intact,
        };
        *last_run = run.map(Arc::from).or(last_run.take());
        self.set(state, shown.max(*state));
    }

    /// Makes the next request run `check_era.lua`.
    pub(crate) fn suspect(&self) {
        let state = &mut lock(&self.known).0;
        self.set(state, ServerState::Suspect.max(*state));
    }

    /// Takes the reply of `check_era.lua` for the whole server. Only a reply makes a server
    /// `Intact`, not the clock: another client may lengthen the pause.
    pub(crate) fn on_era(&self, is_paused: bool) {
        let shown = if is_paused { ServerState::Suspect } else { ServerState::Intact };
        self.set(&mut lock(&self.known).0, shown);
    }

    fn set(&self, state: &mut ServerState, new: ServerState) {
        *state = new;
        self.is_suspect.store(new != ServerState::Intact, Ordering::Relaxed);
    }
}
