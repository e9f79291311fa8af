//! The subcommands that look at locks, as their users call them, on real servers.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on panics")]

mod acl;
mod common;
mod cost;
mod doctor;
mod doctor_failover;
mod documents;
mod exporter;
mod incident;
mod json;
mod limits;
mod look;
mod one_address;
mod pages;
mod pause;
mod pause_word;
mod paused_server;
mod released;
mod shares;
mod strangers;
#[cfg(all(feature = "top", target_os = "linux"))]
mod top;
mod wait_out_pause;
