//! The code that runs inside simulated processes.

pub(crate) mod env;
pub(crate) mod worker;
