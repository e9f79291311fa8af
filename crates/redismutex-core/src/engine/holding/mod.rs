//! Keeping a granted lock: its lease, its renewals, and its release when the guard is dropped.

pub(super) mod background;
pub(super) mod claim;
pub(super) mod held_lock;
pub(super) mod lease;
pub(super) mod watchdog;
