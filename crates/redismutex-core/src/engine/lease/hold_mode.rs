//! Whether a held lock is a guard or a timed lock.

/// What a [`HeldLock`](crate::engine::HeldLock) does without being asked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HoldMode {
    /// The watchdog looks after the lease, and a drop releases the lock.
    Guard,
    /// A timed lock inside a block. The watchdog looks after the lease, and a drop leaves the lock.
    InBlock,
    /// A timed lock outside a block, which another client may release or shorten by its token. The
    /// watchdog restores it only if the server has forgotten its grant. A drop leaves the lock.
    Bare,
}
