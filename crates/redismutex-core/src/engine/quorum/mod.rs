//! Locks on several independent servers that vote.

pub(super) mod fill;
pub(super) mod same_server;
pub(super) mod split_wait;
pub(super) mod votes;
pub(super) mod waiting;
