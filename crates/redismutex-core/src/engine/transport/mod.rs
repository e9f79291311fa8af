//! Sends a request to the server that has the lock, and returns the reply.

pub(super) mod exchange;
mod late_extensions;
pub(super) mod node;
pub(super) mod outage_watch;
pub(super) mod pause;
mod read_window;
pub(super) mod route;
mod sent_sources;
mod target;
