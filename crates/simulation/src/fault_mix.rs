//! The mixes of faults that a run can have.

/// The faults of a run, which also determine the promises to check. `--weather` selects a mix.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FaultMix {
    /// No faults occur. Every promise holds, and only network latency delays a hand-off.
    Calm,
    /// Processes crash one after another. The first live waiter must retry when the lease expires.
    Deadly,
    /// Hosts vanish with many waiters, and the server keeps their connections open. No waiter gets
    /// the lock long after its block time.
    Vanishing,
    /// Requests are delayed for seconds and arrive after the client has closed their connection.
    /// The client must still release any lock that such a request acquires.
    Late,
    /// Processes crash and pause, connections break and stall, and the server restarts with its
    /// data. Every promise holds.
    Rough,
    /// As in [`Rough`](Self::Rough), and the server's clock is set back.
    SetBack,
    /// As in [`Rough`](Self::Rough), and the server loses its data. The only promises are that
    /// fences grow and that waits end.
    Forgetful,
    /// Sentinels repeatedly promote a replica that lacks the latest grants. No two guards are valid
    /// at once, and live holders keep their locks.
    Failovers,
    /// Several servers vote. They restart with full, stale or no data, and some are unreachable for
    /// some processes. No two guards are valid at once.
    Quorum,
    /// A single server restarts with full, stale or no data. Holders keep their locks.
    Restarts,
    /// A cluster of two primaries. Slots move between them, and each primary is repeatedly replaced
    /// by a replica that lacks the latest grants.
    Slots,
    /// As in [`Rough`](Self::Rough) but without failovers, and every second process uses
    /// `redismutex_core::external`. `Plan::of` never picks this mix.
    External,
}

impl FaultMix {
    /// Finds a mix by name, ignoring case.
    pub fn named(name: &str) -> Option<Self> {
        let all = [
            Self::Calm,
            Self::Deadly,
            Self::Vanishing,
            Self::Late,
            Self::Rough,
            Self::SetBack,
            Self::Forgetful,
            Self::Failovers,
            Self::Quorum,
            Self::Restarts,
            Self::Slots,
            Self::External,
        ];
        all.into_iter().find(|it| format!("{it:?}").eq_ignore_ascii_case(name))
    }

    /// Whether servers may lose grants, and therefore pause after a failover or restart.
    pub(crate) fn forgets_grants(self) -> bool {
        matches!(self, Self::Failovers | Self::Quorum | Self::Restarts | Self::Slots)
    }
}
