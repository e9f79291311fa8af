//! The command line as its users meet it: real servers, real signals, a real terminal.
//!
//! Each test is a row of the promise that this be plainly better than flock(1), `consul lock` and
//! `etcdctl lock`. The tests know the program from the outside only, and assert order and bounds,
//! never exact times.

#![allow(clippy::unwrap_used, clippy::missing_panics_doc, unreachable_pub)]

mod also;
mod busy;
mod busy_messages;
mod command;
#[path = "../common/mod.rs"]
mod common;
mod ends;
mod environment;
mod fallbacks;
mod guardian;
mod hold;
mod hold_killed;
mod hold_lost;
mod hold_shells;
mod hooks;
mod host_limits;
mod hosts;
mod ignored_signals;
mod input;
mod json;
mod keys;
mod local_server;
mod looks;
mod lost;
mod lost_exit_code;
mod mistakes;
mod once;
mod password_rotation;
mod queue;
mod schedules;
mod secrets;
mod shares;
mod signals;
mod support;
mod terminal;
mod tls;
mod topologies;
