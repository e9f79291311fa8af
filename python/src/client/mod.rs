//! Locks through the user's own Redis client. These classes do no I/O: they tell Python which
//! requests to send.

pub(crate) mod acquire_all;
pub(crate) mod once;
pub(crate) mod operations;
mod own_leases;
pub(crate) mod request_runner;
pub(crate) mod step;
pub(crate) mod write;

use redismutex_core::sync::{Mutex, rank};

/// The state machine of one call. Its step may change a lease, whose observer only queues an event.
/// Threads lock it with the GIL, so a step's result becomes a Python object after unlocking.
type Machine<T> = Mutex<T, { rank::FRONT_END }>;
