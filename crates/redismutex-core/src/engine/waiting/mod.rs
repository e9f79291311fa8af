//! Waiting in a server's queue: the delivery of pushed grants and hints.

pub(super) mod faults;
pub(super) mod mailboxes;
