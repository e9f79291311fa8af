//! Test support for redismutex: real and simulated servers, network faults, and a history checker.
//!
//! The testkit does not depend on redismutex, so it cannot share the library's bugs. It uses
//! threads and blocking I/O, so it works with or without an async runtime.
//!
//! - [`Server`] starts a private server; [`Admin`] sends commands to it.
//! - [`Sentinels`] starts a primary, replicas and sentinels.
//! - [`ManualSentinel`] names a primary that the test chooses.
//! - [`Cluster`] starts a cluster and migrates its slots.
//! - [`Proxy`] drops, delays, duplicates and cuts traffic between client and server.
//! - [`Relay`] is a slow link that also carries TLS.
//! - [`RealProxy`] starts twemproxy or Envoy in front of a server.
//! - [`SimulatedServer`] runs real scripts in memory, in virtual time.
//! - [`released_script`] assembles a script of the last release.
//! - [`Rng`] is a seeded random number generator.
//! - [`history`] records when each process held a lock, and finds overlaps.
//! - [`child`] runs parts of a test in child processes.
//! - [`own_threads`] lists the threads of this process.
//! - [`is_installed`] and [`has_procfs`] let a test skip itself if a tool or /proc is missing.
//!
//! A Windows build works only under `cargo xtask slow windows`, which starts its servers on the
//! Linux host. It has no child processes, histories, real proxies or simulated server.

#![allow(missing_docs, reason = "not published: an item has a comment only if its name needs one")]
#![allow(clippy::missing_panics_doc, reason = "helpers panic in order to fail the test")]

mod admin;
#[cfg(unix)]
pub mod child;
pub mod cluster;
#[cfg(unix)]
pub mod history;
mod manual_sentinel;
mod process;
pub mod proxy;
mod random;
#[cfg(unix)]
mod real_proxy;
mod relay;
mod release;
mod resp;
mod rng;
pub mod sentinels;
pub mod server;
#[cfg(unix)]
mod simulated;
mod threads;
mod wait;
#[cfg(windows)]
mod wine;

pub use admin::Admin;
pub use cluster::Cluster;
pub use manual_sentinel::ManualSentinel;
pub use process::PauseGuard;
pub use proxy::Proxy;
pub use random::{random_key, random_key_named};
#[cfg(unix)]
pub use real_proxy::RealProxy;
pub use relay::Relay;
pub use release::released_script;
pub use resp::Reply;
pub use rng::Rng;
pub use sentinels::Sentinels;
pub use server::flavor::{has_procfs, is_installed};
pub use server::{Flavor, Server, host_path};
#[cfg(unix)]
pub use simulated::{
    Denial, LoadedScript, Members, PublishedMessage, Replication, SimulatedServer,
    lua_syntax_error, with_lua54,
};
pub use threads::own_threads;
pub use wait::{
    BEYOND_PATIENCE, LONG_LEASE, PATIENCE, RENEWED_LEASE, eventually, ms, next_renewal, patient,
    within,
};
