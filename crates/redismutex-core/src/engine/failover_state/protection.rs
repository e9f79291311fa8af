//! What each kind of server does against forgotten grants. No other module asks for the kind.
//!
//! | | standalone | voter | replicated | cluster |
//! |---|---|---|---|---|
//! | scripts check for a pause | when suspect | always | always | always |
//! | an era record for each | server | server | service | slot |
//! | a proof can end the pause | no | no | yes | yes |
//! | a handshake looks for a promotion | the first | never | each | never |
//! | the length of a pause | the horizon | the longest lease | the longest lease | the longest lease |
//! | keys open early, and leases are declared | yes | no | yes | no |
//! | the wait at a young server is recorded | no | no | yes | yes |
//! | the primary must be confirmed | no | no | without `acknowledged_by` | no |
//! | a missing replica casts doubt on the address | without `acknowledged_by` | no | no | no |
//! | a silence casts doubt on the next grant | no | no | no | without `acknowledged_by` |
//!
//! A request's *horizon* is the longest lease that it has to expect of an earlier holder. That is
//! `longest_lease`, or else the greater of the mutex's `expiry` and its own lease, up to a minute.

use crate::engine::failover_state::server_state::UPTIME_ERROR;
use crate::protocol::LockKeys;
use crate::protocol::failover::KeyOpening;
use crate::protocol::failover::declaration::{Family, bound_for};
use crate::{AfterFailover, AfterRestart, DEFAULT_EXPIRY, Deployment, Settings};
use std::time::Duration;

/// The kind of a server, which [`Route::choose`](crate::engine::Route::choose) takes from the URL.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ServerKind {
    /// Loses grants only in a restart, or when its address passes to a promoted replica. Both need
    /// a new connection, so checks begin only if a handshake finds one of them.
    Standalone,
    /// A server of a quorum. Every grant is checked, for clients that connect after a restart.
    Voter,
    /// A replica may take over while connections stay open, so every grant is checked.
    Replicated,
    /// As `Replicated`, but slots move too, so each slot stores its own failover pause.
    Cluster,
}

/// When the scripts check for a failover pause before they grant a lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum GateUse {
    /// While the server's [`ServerState`](super::server_state::ServerState) asks for it.
    WhenSuspect,
    Always,
}

/// What one era record describes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RecordScope {
    Server,
    /// The primary of a replicated service, whichever server that is.
    Service,
    Slot,
}

/// Which handshakes look for a promotion, and for its age.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PromotionCheck {
    /// A client that knows a `run_id` notices another server by that.
    FirstHandshake,
    EachHandshake,
    Never,
}

/// How a server that has just started is kept from granting locks: see `young.rs`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum YoungRule {
    /// The default: calls wait for their horizon, as their [`Wait`](crate::Wait) says.
    Waits(LocalHosts),
    /// With `always_pause`: calls meet an ordinary pause for the longest lease.
    AlwaysPauses,
    /// With `acknowledged_by`, whose scripts pause at every new server: as `AlwaysPauses`, but only
    /// if no script can obey a pause.
    PausesInFallback,
    /// The mutex skips pauses.
    Grants,
}

/// The hosts at which a server gets only the shortest wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LocalHosts {
    /// The default, which covers only a server that has started empty.
    ThisHost,
    /// With `after_restart=local`, which covers loaded data too.
    Any,
}

/// The length of the failover pause, as a client has it in its settings.
#[derive(Clone, Copy)]
pub(crate) struct LongestLease {
    pub(crate) length: Duration,
    /// Whether `longest_lease` is set, instead of being the default.
    pub(crate) is_declared: bool,
}

/// One column of the table above, with the settings of the mutex.
#[derive(Clone, Copy)]
pub(crate) struct Protection {
    pub(crate) gate: GateUse,
    pub(super) record: RecordScope,
    pub(super) promotion_check: PromotionCheck,
    /// Whether a replica may have replaced the previous primary, so that a proof can end the pause.
    pub(crate) fails_over: bool,
    /// Whether this is a single server, whose restart or promotion only a new connection shows.
    pub(crate) is_single: bool,
    /// Whether Sentinels or replicas have to confirm the primary.
    pub(super) confirms_primary: bool,
    /// Whether the primary's replicas are read, and its address is asked while one is missing.
    pub(super) watches_address: bool,
    /// Whether a grant that follows a silence of the server needs a check.
    pub(super) doubts_silence: bool,
    /// How many replicas must have a lease before it counts.
    pub(crate) replicas: u32,
    /// Whether the mutex has `after_failover=grant_at_once`.
    pub(crate) grants_at_once: bool,
    pub(crate) when_young: YoungRule,
    pub(super) key_opening: KeyOpening,
    /// Whether a lease of over 7 s is declared. With `acknowledged_by` none needs to be: no grant
    /// reaches the replicas ahead of the client's [`KeyOpening::Never`].
    pub(crate) declares_leases: bool,
    /// The mutex's `longest_lease`.
    pub(crate) longest: LongestLease,
    /// The horizon of a request whose lease is no longer than the mutex's `expiry`.
    pub(crate) least_horizon: Duration,
}

impl Protection {
    pub(crate) fn of(kind: ServerKind, deployment: Deployment) -> Self {
        let replicas = deployment.replicas();
        let grants_at_once = deployment.after_failover == Some(AfterFailover::GrantAtOnce);
        let is_declared = deployment.longest_lease.is_some();
        let when_young = match deployment.after_restart {
            _ if grants_at_once => YoungRule::Grants,
            Some(AfterRestart::AlwaysPause) => YoungRule::AlwaysPauses,
            _ if replicas > 0 => YoungRule::PausesInFallback,
            Some(AfterRestart::Local) => YoungRule::Waits(LocalHosts::Any),
            _ => YoungRule::Waits(LocalHosts::ThisHost),
        };
        let is_strict = is_declared || replicas > 0 || when_young == YoungRule::AlwaysPauses;
        let key_opening = match kind {
            _ if grants_at_once => KeyOpening::Indifferent,
            // A primary that has hung may grant held locks when it wakes, however late.
            ServerKind::Cluster => KeyOpening::Indifferent,
            ServerKind::Standalone | ServerKind::Replicated if !is_strict => KeyOpening::Early,
            ServerKind::Standalone | ServerKind::Replicated | ServerKind::Voter => {
                KeyOpening::Never
            }
        };
        let has_one_primary = matches!(kind, ServerKind::Standalone | ServerKind::Replicated);
        let voter = Self {
            gate: GateUse::Always,
            record: RecordScope::Server,
            promotion_check: PromotionCheck::Never,
            fails_over: false,
            is_single: false,
            confirms_primary: false,
            watches_address: false,
            doubts_silence: false,
            replicas,
            grants_at_once,
            when_young,
            key_opening,
            declares_leases: has_one_primary && replicas == 0 && !grants_at_once,
            longest: LongestLease { length: deployment.longest(), is_declared },
            least_horizon: deployment.restart_pause(),
        };
        let protection = match kind {
            ServerKind::Standalone => Self {
                gate: GateUse::WhenSuspect,
                promotion_check: PromotionCheck::FirstHandshake,
                is_single: true,
                // Even `acknowledged_by=0` is the user's own word on the replicas.
                watches_address: deployment.acknowledged_by.is_none() && !grants_at_once,
                ..voter
            },
            ServerKind::Voter => voter,
            ServerKind::Replicated => Self {
                record: RecordScope::Service,
                promotion_check: PromotionCheck::EachHandshake,
                fails_over: true,
                confirms_primary: replicas == 0 && !grants_at_once,
                ..voter
            },
            ServerKind::Cluster => Self {
                record: RecordScope::Slot,
                fails_over: true,
                doubts_silence: replicas == 0 && !grants_at_once,
                ..voter
            },
        };
        debug_assert!(protection.fails_over || replicas == 0, "replicas can replace a server");
        debug_assert!(protection.least_horizon <= protection.longest.length);
        protection
    }

    /// This protection for a call whose mutex shares the connection, and has its own `expiry`.
    pub(crate) fn of_mutex(self, expiry: Option<Duration>) -> Self {
        match expiry {
            Some(expiry) if !self.longest.is_declared => {
                Self { least_horizon: expiry.min(self.longest.length), ..self }
            }
            _ => self,
        }
    }

    pub(crate) fn is_by_slot(&self) -> bool {
        self.record == RecordScope::Slot
    }

    /// Whether replicas have to acknowledge leases, or may have to confirm the primary.
    pub(crate) fn checks_replicas(&self) -> bool {
        self.replicas > 0 || self.confirms_primary
    }

    /// The horizon of a request for `lease`. No lease raises it beyond `longest_lease`, because no
    /// holder relies on a reply for longer.
    pub(crate) fn horizon(&self, lease: Duration) -> Duration {
        lease.clamp(self.least_horizon, self.longest.length)
    }

    /// The family and the bound in seconds that a request for `lease` declares, if it does. That
    /// is its horizon, so it also waits for such a lease of a holder that has declared nothing.
    pub(crate) fn declaration_for(
        &self,
        keys: &LockKeys,
        lease: Duration,
    ) -> Option<(Family, u64)> {
        if !self.declares_leases {
            return None;
        }
        let bound_s = bound_for(self.of_mutex(keys.mutex_expiry).horizon(lease))?;
        Some((keys.family(), bound_s))
    }

    /// For how long a call with `settings` does not count a failover pause as block time, if it
    /// has the [default wait](crate::InPause::FreeForOneLease).
    pub(crate) fn pause_allowance(&self, settings: &Settings) -> Duration {
        if !settings.wait.is_default() || settings.wait.is_try() {
            return Duration::ZERO;
        }
        self.of_mutex(settings.mutex_expiry).horizon(settings.first_lease()) + UPTIME_ERROR
    }

    /// Whether the leases of the clients, and no setting, give the length of a pause.
    pub(crate) fn pauses_for_leases(&self) -> bool {
        self.is_single && !self.longest.is_declared && self.when_young != YoungRule::AlwaysPauses
    }

    /// The pause to ask the server for, before a request for `lease`.
    ///
    /// A mutex that skips the pause begins it only for the sake of others. So it asks for no more
    /// than their default lease, and those who need more raise it. Asking for less would be worse
    /// than not asking: a new client trusts a pause that is over.
    pub(crate) fn pause_for(&self, lease: Duration) -> Duration {
        let pause = if self.is_single { self.horizon(lease) } else { self.longest.length };
        match self.grants_at_once && !self.longest.is_declared {
            true => pause.min(DEFAULT_EXPIRY),
            false => pause,
        }
    }
}
