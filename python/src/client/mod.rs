//! Locks through the user's own Redis client. Python sends the requests that these classes name.

pub(crate) mod exchange;
pub(crate) mod once;
pub(crate) mod operations;
pub(crate) mod step;
