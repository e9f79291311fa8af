// `crates/documents` runs the README's examples, against a private server.
// These definitions come first, so they replace the README's links to files.
//! [the model]: #the-model
//! [recipes]: guide::recipes
//! [switching]: guide::switching
//! [rare conditions]: guide::rare_conditions
#![cfg_attr(not(doctest), doc = include_str!("../README.md"))]
//!
//! ## The API
//!
//! | to | use |
//! |---|---|
//! | work under a lock, and stop on its loss | [`RedisMutex::acquire`] and [`Guard::run`], or [`with_redismutex`] |
//! | protect a store from a late write | [`Lease::fence`] and [`Fence`] |
//! | lock a route of axum or tower | `MutexLayer` in the crate `redismutex-tower` |
//! | let one replica lead, or follow the leader | [`RedisMutex::lead`], [`RedisMutex::next_holder`] |
//! | run a job once in each period, on one replica | [`RedisMutex::repeat`], or [`RedisMutex::once`] under your own scheduler |
//! | allow several holders, or a rate | [`RedisMutex::with_limit`], [`RedisMutex::with_shared`], [`Builder::min_hold`] |
//! | compute a value once for all callers | [`RedisMutex::get_or_compute`] |
//! | lock several keys | [`RedisMutex::acquire_all`] |
//! | hand the locks on at shutdown | [`RedisMutex::flush`] |
//! | test against a private server | `TestServer`, with the feature `testing` |
//! | set a prefix, a label, the login or TLS | [`Builder`] |
//! | reach Sentinel, a cluster or a quorum | [`RedisMutex::builder`] with a URL, or an [`Address`] |
//! | keep an owner token instead of a guard | [`RedisMutex::extend_by_token`], [`RedisMutex::release_by_token`] |
//! | find out who holds a lock, or why a wait lasts | [`RedisMutex::inspect`], [`RedisMutex::wait_trouble`] |
//! | do all this without `.await` | [`blocking`] |
//!
#![cfg_attr(not(doctest), doc = include_str!("../guide/model.md"))]
#![cfg_attr(docsrs, feature(doc_cfg))]
#![cfg_attr(
    not(feature = "blocking"),
    allow(dead_code, reason = "some of the runtime serves threads that block, and nothing else")
)]

pub use address::Address;
pub use error::{Cause, Error, Loss};
pub use guard::Guard;
pub use guard::downgrade::DowngradeError;
pub use guard::lease::Lease;
pub use guard::multi::MultiGuard;
pub use inspect::{Holder, Inspection, LastRun, Shares, Waiter};
pub use mutex::RedisMutex;
pub use mutex::builder::Builder;
pub use mutex::flight::MAX_RESULT_BYTES;
pub use once::repeat::Turns;
pub use once::schedule::Schedule;
pub use once::{Once, Turn};
pub use redismutex_core::protocol::Key;
#[doc(hidden)]
pub use redismutex_core::protocol::Value;
pub use redismutex_core::{AfterFailover, AfterRestart, Fence, OnUnavailable};
#[doc(hidden)]
pub use sys::clock;
#[cfg(all(unix, feature = "testing"))]
pub use test_server::TestServer;

#[cfg(feature = "macros")]
pub use redismutex_macros::with_redismutex;

mod address;
#[cfg(feature = "blocking")]
pub mod blocking;
mod error;
#[doc(hidden)]
pub mod event_loop;
mod guard;
pub mod guide;
mod inspect;
mod mutex;
mod net;
mod once;
mod runtime;
mod sys;
#[cfg(all(unix, feature = "testing"))]
mod test_server;
#[doc(hidden)]
pub mod unstable;
