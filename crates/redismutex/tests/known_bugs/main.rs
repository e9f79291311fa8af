//! Regression tests for bugs of other lock libraries that no other suite would catch.
//!
//! `docs/internals/faults.md` names the bug behind each test.

#![cfg(all(feature = "blocking", feature = "tokio"))]
#![allow(clippy::unwrap_used, reason = "a test that cannot go on panics")]

mod interference;
mod lease_end;
mod leases;
mod requests;
mod run;
#[cfg(unix)]
mod stopped_process;
#[path = "../support/mod.rs"]
mod support;
mod waiting;
mod with;
