// `crates/documents` runs the README's examples, against a private server.
#![cfg_attr(not(doctest), doc = include_str!("../README.md"))]
#![cfg_attr(docsrs, feature(doc_cfg))]
#![cfg_attr(
    not(feature = "blocking"),
    allow(dead_code, reason = "some of the runtime serves threads that block, and nothing else")
)]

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
pub use redismutex_core::protocol::{Key, Value};
pub use redismutex_core::{AfterFailover, AfterRestart, Fence, OnUnavailable};
pub use sys::clock;
#[cfg(all(unix, feature = "testing"))]
pub use test_server::TestServer;

#[cfg(feature = "macros")]
pub use redismutex_macros::with_redismutex;

#[cfg(feature = "blocking")]
pub mod blocking;
mod error;
pub mod event_loop;
mod guard;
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

/// The former name of [`Waiter`].
#[deprecated(note = "renamed to `Waiter`")]
pub type Waiting = Waiter;
