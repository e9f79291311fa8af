//! Bugs that other locks have had, and that no other test here would see: one test for each.
//!
//! Which bug each stands for is said in `docs/project/faults.md`.

#![cfg(all(feature = "blocking", feature = "tokio"))]
#![allow(clippy::unwrap_used, reason = "a test that cannot go on panics")]

mod interference;
mod leases;
mod requests;
mod run;
#[cfg(unix)]
mod stopped_process;
#[path = "../support/mod.rs"]
mod support;
mod waiting;
mod with;
