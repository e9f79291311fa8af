//! The preconditions of mutual exclusion across failovers. The simulation shows that each is
//! necessary: removing it eventually makes two guards of one key valid at once.
//!
//! Random runs keep the conditions of P15 and P16, and those for skipping the pause, except the
//! ones that only the judge knows (`judge/excuses.rs`). `every_condition_of_failovers_is_necessary`
//! drops fourteen of the sixteen, one at a time, and shows two valid guards each time. It leaves
//! out two whose removal rarely has an effect: that a former primary syncs before it is promoted,
//! and that a paused server gives no slot away.

/// A precondition of the promises. A run can violate one to show that it is needed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Condition {
    /// A server that may have forgotten grants waits until they have expired.
    Pause,
    /// All clients declare the same `longest_lease`.
    LongestLease,
    /// Every client follows the redismutex protocol.
    NoForeignClients,
    /// Clocks differ in rate by less than 1 %.
    EvenClocks,
    /// No server's clock jumps forward.
    SteadyClock,
    /// A former primary stays unreachable until all clients know the new primary. This is not
    /// needed if a majority acknowledges each lease.
    FormerPrimaryIsLeft,
    /// A former primary, or a replica that stayed with it, syncs with the new primary before it is
    /// promoted. Otherwise a live holder may be told that its lock was taken, although it was not.
    FormerPrimaryHasSynced,
    /// A cluster node that may have forgotten grants migrates no slot until they have expired.
    PauseOverBeforeMove,
    /// Clients may run INFO.
    Info,
    /// No server resumes from a snapshot of its memory, as a virtual machine could.
    NoSnapshot,
    /// Lock keys are never deleted or evicted.
    NoEviction,
    /// After a proved failover, the new primary's clock is ahead of the old one's by less than 1 %
    /// of the shortest lease. The proof detects only a lead of more than 50 ms.
    ClocksAgree,
    /// A replica is promoted before its primary is told to follow it. The proof detects the other
    /// order, unless it has no byte count and a write reaches the replica meanwhile.
    PromotedFirst,
    /// Only one server is promoted from one replication id. The proof detects a second one only if
    /// a client that knew the first comes in time.
    OneHeir,
    /// A promoted server keeps its backlog, and so its previous replication id, until a client has
    /// started the pause or the longest lease is over.
    LastingBacklog,
    /// If a local server restarts without data, a holder reaches it while it is young.
    HolderReturns,
}

impl Condition {
    /// The conditions whose removal breaks mutual exclusion within a few runs.
    pub const ALL: [Self; 9] = [
        Self::Pause,
        Self::LongestLease,
        Self::NoForeignClients,
        Self::EvenClocks,
        Self::SteadyClock,
        Self::FormerPrimaryIsLeft,
        Self::Info,
        Self::NoSnapshot,
        Self::NoEviction,
    ];

    /// The conditions under which a failover pause may be skipped. A scene shows the need of each.
    pub const OF_SCENES: [Self; 5] = [
        Self::ClocksAgree,
        Self::PromotedFirst,
        Self::OneHeir,
        Self::LastingBacklog,
        Self::HolderReturns,
    ];

    /// [`Self::ALL`], [`Self::OF_SCENES`], and the two whose removal rarely has an effect.
    pub fn every() -> impl Iterator<Item = Self> {
        let rare = [Self::FormerPrimaryHasSynced, Self::PauseOverBeforeMove];
        Self::ALL.into_iter().chain(Self::OF_SCENES).chain(rare)
    }

    /// Finds a condition by name, ignoring case.
    pub fn named(name: &str) -> Option<Self> {
        Self::every().find(|it| format!("{it:?}").eq_ignore_ascii_case(name))
    }
}
