//! What the promises across failovers rely on. Without any one of these, two guards of one key are
//! valid at once sooner or later: so each of them is necessary.

/// A condition of mutual exclusion across failovers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Condition {
    /// A server that may have forgotten grants waits until they are over.
    Settling,
    /// Nobody has a longer lease than `longest_lease`.
    LongestLease,
    /// Every client follows the rules.
    NoForeignClients,
    /// Clocks differ in rate by less than 1 %.
    EvenClocks,
    /// No server's clock jumps forward.
    SteadyClock,
    /// A former primary is not reached until everybody has heard of the new one, unless a majority
    /// acknowledges each lease.
    FormerPrimaryIsLeft,
    /// A former primary takes in the data of the new one before it may serve again. Otherwise a
    /// living holder may be told that somebody else had its lock since.
    FormerPrimaryHasSynced,
    /// The first client of a server without any data is one that knew the service before.
    SomebodyRemembers,
    /// A server of a cluster that may have forgotten grants gives no slot away before it has
    /// settled.
    SettledBeforeMove,
    /// Clients may ask for INFO.
    Info,
    /// No snapshot of a server's memory is resumed.
    NoSnapshot,
    /// Nobody deletes or evicts locks.
    NoEviction,
}

impl Condition {
    /// Those without which two guards are valid at once before long.
    pub const ALL: [Self; 10] = [
        Self::Settling,
        Self::LongestLease,
        Self::NoForeignClients,
        Self::EvenClocks,
        Self::SteadyClock,
        Self::FormerPrimaryIsLeft,
        Self::SomebodyRemembers,
        Self::Info,
        Self::NoSnapshot,
        Self::NoEviction,
    ];

    /// All of them, including those that few runs need.
    pub fn every() -> impl Iterator<Item = Self> {
        Self::ALL.into_iter().chain([Self::FormerPrimaryHasSynced, Self::SettledBeforeMove])
    }

    /// The one of that name.
    pub fn named(name: &str) -> Option<Self> {
        Self::every().find(|it| format!("{it:?}").eq_ignore_ascii_case(name))
    }
}
