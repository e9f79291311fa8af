//! Getting a request to the server that has the lock, and its reply back.

pub(super) mod dispatch;
pub(super) mod exchange;
pub(super) mod node;
pub(super) mod reply;
pub(super) mod route;
pub(super) mod servers;
pub(super) mod shared_reply;
