//! Locks through the user's own Redis client. These classes do no I/O: they tell Python which
//! requests to send.

pub(crate) mod acquire_all;
pub(crate) mod once;
pub(crate) mod operations;
pub(crate) mod request_runner;
pub(crate) mod step;
pub(crate) mod write;
