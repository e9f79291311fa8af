//! The mixes of faults that a run can have.

/// What goes wrong, and so what is promised all the same.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Weather {
    /// Nothing goes wrong: every promise holds, and a hand-off takes no longer than its messages.
    Calm,
    /// One process after the other dies: the first waiter that lives knows when to look.
    Deadly,
    /// Requests lie on their way for seconds and arrive after their connection was given up:
    /// nothing that they bring stays.
    Late,
    /// Processes crash and stand still, connections break and stall, the server restarts with its
    /// data: every promise holds.
    Rough,
    /// As in [`Rough`](Self::Rough), and the server's clock is set back.
    SetBack,
    /// As in [`Rough`](Self::Rough), and the server loses its data: fences grow and waits end, no
    /// more is promised.
    Forgetful,
    /// Sentinels name another primary again and again, which has not heard of the last grants:
    /// no two guards are valid at once, and no living holder loses its lock to a server's memory.
    Failovers,
    /// Several servers vote. They restart with all data, with old data and without any, and some
    /// processes reach only some of them: no two guards are valid at once.
    Quorum,
    /// One server that nobody replaces restarts with all data, with old data and without any: those
    /// that were there before keep their locks, and nobody else gets them.
    Restarts,
    /// Two primaries of a cluster. Slots move between them, and each is replaced again and again by
    /// a replica that has not heard of the last grants.
    Slots,
    /// As [`Rough`](Self::Rough) without failovers, and every second process uses the driver for
    /// the user's own client. No seed selects this weather by itself.
    External,
}

impl Weather {
    /// The one of that name.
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

    /// Whether a server may lose grants that it has made, and settles for that.
    pub(crate) fn forgets_grants(self) -> bool {
        matches!(self, Self::Failovers | Self::Quorum | Self::Restarts | Self::Slots)
    }
}
