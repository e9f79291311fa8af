//! Holding a lock: renewing the lease, and releasing the lock when its guard is dropped.

pub(super) mod claim;
mod failing_lanes;
mod fill;
pub(super) mod held_lock;
mod repeats;
mod restart_check;
mod stand_in;
pub(super) mod watchdog;
