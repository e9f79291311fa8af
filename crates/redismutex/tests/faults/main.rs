//! How locks behave under faults of the network, the server and other clients.
//!
//! Order and bounds are asserted, not times: the machine may be busy.

#![cfg(all(feature = "blocking", feature = "tokio"))]
#![allow(clippy::unwrap_used, reason = "a test that cannot go on panics")]

mod acquiring;
mod by_token;
mod chaos;
mod connections;
mod holding;
#[path = "../support/mod.rs"]
mod support;
mod time_limits;
mod waiting;
