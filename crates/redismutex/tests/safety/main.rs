//! One holder at a time, whatever happens on the way: failovers, late packets, dead processes,
//! servers in trouble.
//!
//! Each test is named after what it guards. Order and bounds are asserted, not times: the machine
//! may be busy.

#![cfg(all(feature = "blocking", feature = "tokio"))]
#![allow(clippy::unwrap_used, reason = "a test that cannot go on panics")]

mod bursts;
mod counts;
mod credentials;
mod edges;
mod failover;
mod harm;
mod late;
mod load;
mod storms;
#[path = "../support/mod.rs"]
mod support;
mod survivors;
mod vanished;
