//! What each kind of server does against forgotten grants. No other module asks for the kind.
//!
//! | | standalone | voter | replicated | cluster |
//! |---|---|---|---|---|
//! | scripts check for a pause | when suspect | always | always | always |
//! | an era record for each | server | server | service | slot |
//! | a proof can end the pause | no | no | yes | yes |
//! | a handshake looks for a promotion | the first | never | each | never |
//! | after a restart with data | short pause, without `longest_lease` | full | full | full |
//! | a young server, with `always_pause` | the client waits | the client waits | it pauses | it pauses |
//! | the primary must be confirmed | no | no | without `acknowledged_by` | no |

use crate::protocol::Request;
use crate::{AfterFailover, DEFAULT_EXPIRY, Deployment};
use std::time::Duration;

/// The kind of a server, which [`Route::choose`](crate::engine::Route::choose) takes from the URL.
#[derive(Clone, Copy, PartialEq, Eq)]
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
    /// The client sends no acquire, and stores nothing.
    ClientWaits,
    /// The client tells `check_era.lua` of a restart, which records a pause.
    ServerPauses,
}

/// After which starts of a server a client waits if no script can obey a pause: see `young.rs`.
/// Its scripts would pause after these too.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FallbackWait {
    /// With `always_pause` or `acknowledged_by`.
    AfterEachStart,
    /// With `longest_lease` alone, if the client has known an earlier process.
    AfterRestart,
    /// With the defaults, or if the mutex skips pauses.
    Never,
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
    /// Whether holders report their writes after a restart, which only a new connection shows.
    pub(crate) watches_restarts: bool,
    /// Whether this client accepts the short pause.
    pub(crate) has_short_pause: bool,
    /// Whether Sentinels or replicas have to confirm the primary.
    pub(super) confirms_primary: bool,
    /// How many replicas must have a lease before it counts.
    pub(crate) replicas: u32,
    /// Whether the mutex has `after_failover=grant_at_once`.
    pub(crate) grants_at_once: bool,
    /// What `after_restart=always_pause` does; `None` without it, or if the mutex skips pauses.
    pub(crate) when_young: Option<YoungRule>,
    pub(super) fallback_wait: FallbackWait,
    /// The mutex's `longest_lease`.
    pub(crate) longest: LongestLease,
    /// The shortest pause that this client asks for.
    pub(crate) shortest_pause: Duration,
}

impl Protection {
    pub(crate) fn of(kind: ServerKind, deployment: Deployment) -> Self {
        let replicas = deployment.replicas();
        let grants_at_once = deployment.after_failover == Some(AfterFailover::GrantAtOnce);
        let is_declared = deployment.longest_lease.is_some();
        let always_pauses = deployment.always_pauses && !grants_at_once;
        let fallback_wait = if grants_at_once {
            FallbackWait::Never
        } else if always_pauses || replicas > 0 {
            FallbackWait::AfterEachStart
        } else if is_declared {
            FallbackWait::AfterRestart
        } else {
            FallbackWait::Never
        };
        let voter = Self {
            gate: GateUse::Always,
            record: RecordScope::Server,
            promotion_check: PromotionCheck::Never,
            fails_over: false,
            watches_restarts: false,
            has_short_pause: false,
            confirms_primary: false,
            replicas,
            grants_at_once,
            when_young: always_pauses.then_some(YoungRule::ClientWaits),
            fallback_wait,
            longest: LongestLease { length: deployment.longest(), is_declared },
            shortest_pause: deployment.longest(),
        };
        let protection = match kind {
            ServerKind::Standalone => Self {
                gate: GateUse::WhenSuspect,
                promotion_check: PromotionCheck::FirstHandshake,
                watches_restarts: true,
                has_short_pause: !is_declared && !always_pauses,
                shortest_pause: deployment.restart_pause(),
                ..voter
            },
            ServerKind::Voter => voter,
            ServerKind::Replicated => Self {
                record: RecordScope::Service,
                promotion_check: PromotionCheck::EachHandshake,
                fails_over: true,
                confirms_primary: replicas == 0 && !grants_at_once,
                when_young: always_pauses.then_some(YoungRule::ServerPauses),
                ..voter
            },
            ServerKind::Cluster => Self {
                record: RecordScope::Slot,
                fails_over: true,
                when_young: always_pauses.then_some(YoungRule::ServerPauses),
                ..voter
            },
        };
        debug_assert!(protection.fails_over || replicas == 0, "replicas can replace a server");
        debug_assert!(protection.shortest_pause <= protection.longest.length);
        protection
    }

    pub(crate) fn is_by_slot(&self) -> bool {
        self.record == RecordScope::Slot
    }

    /// Whether replicas have to acknowledge leases, or may have to confirm the primary.
    pub(crate) fn checks_replicas(&self) -> bool {
        self.replicas > 0 || self.confirms_primary
    }

    /// The pause to ask the server for. No lease raises it beyond `longest_lease`, because no
    /// holder relies on a reply for longer.
    ///
    /// A mutex that skips the pause begins it only for the sake of others. So it asks for no more
    /// than their default lease, and those who need more raise it. Asking for less would be worse
    /// than not asking: a new client trusts a pause that is over.
    pub(super) fn pause_for(&self, request: &Request) -> Duration {
        let expiry = request.lease().map_or(Duration::ZERO, |(_, expiry)| expiry);
        let pause = expiry.min(self.longest.length).max(self.shortest_pause);
        match self.grants_at_once && !self.longest.is_declared {
            true => pause.min(DEFAULT_EXPIRY),
            false => pause,
        }
    }
}
