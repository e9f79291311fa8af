//! The tests of the simulation. They share one binary, because each binary is optimized and linked
//! separately.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on panics")]

mod arrivals;
mod denials;
mod external;
mod failover;
mod families;
mod flights;
mod handshake;
mod lua54;
mod luacheck;
mod mutants;
mod one_address;
mod overload;
mod promises;
mod recovery;
mod scripts;
mod stand_ins;
mod transcripts;
