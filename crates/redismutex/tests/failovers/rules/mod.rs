//! The failover rules on real servers, with the default settings and therefore slowly.
//!
//! `cargo xtask failovers --rules` runs these tests.

mod confirmation;
