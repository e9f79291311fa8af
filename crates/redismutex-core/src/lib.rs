//! The rules and the engine of the crate `redismutex`, without sockets, threads or clocks.
//!
//! Applications use the crate `redismutex`. This one is for its APIs (Rust, Python, command line),
//! for its simulation, and for drivers that run the same lock over a client of their own.
//!
//! - [`external`]: the lock over a client of your own. Begin here.
//! - [`protocol`]: requests to a server, and the meaning of its replies.
//! - [`machine`]: state machines that decide the next step from times and replies.
//! - [`engine`]: the loops around the machines, generic over [`engine::Env`].
//!
//! Items that `redismutex` re-exports are as stable as that crate. The rest may change with every
//! release: depend on one exact version.

mod connection_id;
mod defaults;
mod deployment;
mod duration;
pub mod engine;
pub mod external;
mod fence;
mod instant;
pub mod lease;
pub mod machine;
mod operation;
mod outage;
mod patience;
pub mod protocol;
pub mod quorum;
mod retention;
mod settings;
pub mod sync;
pub mod text;
mod time_limits;
mod wait;

pub use connection_id::ConnectionId;
pub use defaults::{
    DEFAULT_BLOCK_TIME, DEFAULT_DELAY, DEFAULT_EXPIRY, DEFAULT_FENCE_RETENTION,
    DEFAULT_RENEWALS_PER_LEASE, LONGEST, SHORTEST_DELAY, SHORTEST_EXPIRY,
};
pub use deployment::{AfterFailover, AfterRestart, DEFAULT_LONGEST_LEASE, Deployment};
pub use duration::parse_duration;
pub use fence::Fence;
pub use instant::Instant;
pub use patience::{ClientRetries, Patience};
pub use retention::FenceRetention;
pub use settings::{OnUnavailable, Settings, check_in_quorum, check_range};
pub use time_limits::{
    DEFAULT_REPLY_TIMEOUT, ReplyDeadline, TimeLimits, reply_timeout_for_socket_timeout,
};
pub use wait::{AtYoungServer, InOutage, InPause, SERVER_BACKOFF, Wait};
