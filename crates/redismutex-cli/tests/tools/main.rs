//! The subcommands that look at locks, as their users call them, on real servers.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on panics")]

mod acl;
mod common;
mod cost;
mod doctor;
mod doctor_failover;
mod documents;
mod exporter;
mod help;
mod json;
mod limits;
mod ls;
mod one_address;
mod pause;
mod paused_server;
mod released;
mod settle_alias;
mod shares;
mod timeouts;
#[cfg(all(feature = "top", target_os = "linux"))]
mod top;
mod unusual_keys;
mod wait_out_pause;
