//! Locks on several independent servers that vote.

pub(super) mod local_queue;
pub(super) mod missing_votes;
pub(super) mod same_server;
pub(super) mod waiting;
