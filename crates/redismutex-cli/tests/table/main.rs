//! The command line as its users meet it: real servers, real signals, a real terminal.
//!
//! Each test is a row of the promise that this be plainly better than flock(1), `consul lock` and
//! `etcdctl lock`. The tests know the program from the outside only, and assert order and bounds,
//! never exact times.

#![cfg(target_os = "linux")]
#![allow(clippy::unwrap_used, clippy::missing_panics_doc, unreachable_pub)]

mod also;
mod busy;
mod corners;
mod ends;
mod environment;
mod fallbacks;
mod guardian;
mod hold_killed;
mod hold_lost;
mod hold_shells;
mod hooks;
mod hosts;
mod keys;
mod local_failures;
mod longer;
mod looks;
mod lost;
mod mistakes;
mod once;
mod passwords;
mod schedules;
mod secrets;
mod servers;
mod several;
mod shares;
mod signals;
mod status;
mod support;
mod terminal;
mod tls;
