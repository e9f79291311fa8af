//! The code that runs inside simulated processes.

mod connection;
pub(crate) mod env;
pub(crate) mod worker;
