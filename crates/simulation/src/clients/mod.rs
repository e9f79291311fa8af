//! The code that runs inside simulated processes.

mod by_token;
mod connection;
pub(crate) mod crowd;
mod dial;
pub(crate) mod env;
pub(crate) mod executor;
pub(crate) mod external;
mod flights;
pub(crate) mod foreign;
mod pool;
pub(crate) mod probe;
mod several_keys;
mod timed;
pub(crate) mod worker;
mod workload;
