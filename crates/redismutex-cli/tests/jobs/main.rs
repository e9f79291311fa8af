//! The subcommands that run a job under a lock: `run`, `once`, `hold` and `lead`.
//!
//! The tests use real servers, signals and terminals, and assert order and bounds, never exact
//! times. Most modules run only on Linux, and say so in their first attribute.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on panics")]

#[path = "../support/mod.rs"]
mod support;

mod also;
mod busy;
mod busy_messages;
mod command;
mod cost;
mod deadline;
mod ends;
mod environment;
mod exits;
mod fallbacks;
mod first_start;
mod guardian;
mod hold;
mod hold_killed;
mod hold_lost;
mod hold_pid_one;
mod hold_shells;
mod hooks;
mod host_limits;
mod hosts;
mod ignored_signals;
mod input;
mod json;
mod keys;
mod lasting_refusal;
mod late_server;
mod lead;
mod local_server;
mod long_password;
mod lost;
mod lost_exit_code;
mod messages;
mod mistakes;
mod once;
mod password_command;
mod password_rotation;
mod queue;
mod quorum;
mod refused_login;
mod remote_job;
mod restarts;
mod schedules;
mod secrets;
mod services;
mod shares;
mod shell_line;
mod signal_command_only;
mod signals;
mod terminal;
mod tls;
mod topologies;
mod uneven_quorum;
mod without_lock;
