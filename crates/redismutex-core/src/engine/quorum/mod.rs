//! Locks on several independent servers that vote.

pub(super) mod same_server;
pub(super) mod waiting;
