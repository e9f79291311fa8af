//! The engine of redismutex in virtual time: many processes, one server, every kind of fault, from
//! a seed.
//!
//! The engine, the rules and the scripts are the real ones: the engine runs over an `Env` whose
//! clock, sleep and connections belong to a simulated world, and the scripts run in Lua over a
//! simulated server's memory. A judge who knows true time and the server's memory looks for broken
//! promises.
//!
//! `cargo xtask simulate` runs many seeds; `cargo xtask simulate --seed N` shows one again, event
//! by event. What it can and cannot show stands in `docs/reliability.md`.

#![allow(
    clippy::arc_with_non_send_sync,
    reason = "the engine shares by `Arc`, and a simulated world stays in one thread"
)]

mod cases;
mod clients;
mod judge;
mod mutant;
mod mutants;
mod plan;
mod run;
mod sim;
mod tally;
mod time;
mod weather;
mod world;

pub use cases::steps::wrong_steps;
pub use mutant::{Mutant, Place};
pub use mutants::copy::write_copy;
pub use mutants::matrix::{Kills, do_without, hunt, matrix, mutant, written};
pub use mutants::mutants;
pub use plan::Condition;
pub use plan::{Plan, Weather};
pub use run::shrink::shrink;
pub use run::{Outcome, run, traced};
pub use tally::Tally;
