//! The code that runs inside simulated processes.

mod connection;
pub(crate) mod env;
pub(crate) mod executor;
pub(crate) mod external;
pub(crate) mod foreign;
mod pool;
pub(crate) mod worker;
mod workload;
