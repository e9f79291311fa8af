//! The mixes of faults that a run can have.

/// A mix of faults, which also determines the promises that are checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Weather {
    /// No faults. Every promise holds, and a hand-off takes no longer than its messages.
    Calm,
    /// Processes crash one after another. The first live waiter must retry when the lease expires.
    Deadly,
    /// Requests are delayed for seconds and arrive after the client has closed their connection.
    /// The client must still release any lock that such a request acquires.
    Late,
    /// Processes crash and pause, connections break and stall, and the server restarts with its
    /// data. Every promise holds.
    Rough,
    /// As in [`Rough`](Self::Rough), and the server's clock is set back.
    SetBack,
    /// As in [`Rough`](Self::Rough), and the server loses its data. Only growing fences and bounded
    /// waits are promised.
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
    /// As [`Rough`](Self::Rough) without failovers, and every second process uses the driver for
    /// the user's own client. `Plan::of` never picks this weather.
    External,
}

impl Weather {
    /// Finds a weather by name, ignoring case.
    pub fn named(name: &str) -> Option<Self> {
        let all = [
            Self::Calm,
            Self::Deadly,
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
