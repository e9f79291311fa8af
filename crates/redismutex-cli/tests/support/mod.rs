//! The harness of the command line's tests: `jobs`, `stopping` and `tools` each include it.
//!
//! A test usually makes a [`Bench`], builds a command with it, and passes that to [`output()`] or
//! [`start`]. A test that sets up its own servers uses [`call`] with their URL.

#![allow(dead_code, reason = "each test binary uses its own part")]

mod acl;
mod bench;
mod doctor;
mod manual;
mod output;
mod process;
mod program;
mod server;
mod shell;
mod terminal;
mod time;

#[allow(unused_imports, reason = "each test binary uses its own part")]
pub(crate) use self::{
    acl::*, bench::*, doctor::*, manual::*, output::*, process::*, program::*, server::*, shell::*,
    terminal::*, time::*,
};
