//! The waiters of one mutex, and the delivery of Pub/Sub messages to them. Does no I/O.

pub(super) mod faults;
pub(super) mod flights;
pub(super) mod local_queue;
pub(super) mod mailboxes;
