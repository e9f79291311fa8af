//! The effect of a request and the verdict of its reply, for any kind of lock.

/// The effect of a request on a lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    /// May grant the lock and start a lease.
    Takes,
    /// Keeps or lengthens a lease, and never shortens it.
    Lengthens,
    /// Replaces the length of a lease, possibly with a shorter one.
    Replaces,
    /// Releases the lock, or leaves the queue.
    Releases,
    /// Writes a record beside the lock, and leaves the lease unchanged.
    Records,
    /// Changes nothing.
    Reads,
}

/// The outcome of a request, parsed from its reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The lock was granted.
    Granted,
    /// The lock was not granted.
    Busy,
    /// The lock was not granted, because the server is in its failover pause.
    Paused,
    /// The owner token matched, and the change was made.
    Done,
    /// The owner token did not match.
    NotOurs,
    /// The request changed nothing; the caller parses the reply.
    Data,
    /// The script never returns such a reply, so the request may or may not have had its effect.
    Unexpected,
}

/// The properties in which kinds of lock differ, as far as the engine is concerned.
#[derive(Clone, Copy, Debug)]
pub struct LockKind {
    /// Whether requests fall back to a weaker [`Dialect`](super::plain::Dialect) if the server
    /// refuses their script.
    pub works_without_scripts: bool,
    /// Whether requests work with the lock key alone while its cluster slot moves.
    pub works_in_moving_slot: bool,
}
