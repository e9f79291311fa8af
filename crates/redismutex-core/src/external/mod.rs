//! The lock for drivers with their own Redis client: which requests to send, and what their replies
//! mean.
//!
//! For drivers that have a client already and cannot use the connections of `redismutex`. Such a
//! driver polls, unless it subscribes ([`Acquisition::subscribed`]). Nothing in here does I/O or
//! reads a clock.
//!
//! Each operation has a method `step`, which says what to do next, and a method `answered`, which
//! takes what came of a request. `now` is read from a clock that goes on while the machine sleeps,
//! such as `redismutex::clock`.
//!
//! ```
//! use redismutex_core::external::{Acquisition, Error, Grant, Step};
//! use redismutex_core::protocol::{Fault, Request, Value};
//! use redismutex_core::{Instant, Settings};
//! use std::time::Duration;
//!
//! fn acquire(
//!     key: &[u8],
//!     owner_token: &str,
//!     ask: impl Fn(&Request) -> Result<Value, Fault>, // runs `request.script()` by your client
//!     sleep: impl Fn(Duration),
//!     now: impl Fn() -> Instant,
//! ) -> Result<Grant, Error> {
//!     let mut acquisition = Acquisition::new(key, owner_token, &Settings::default(), true, now())?;
//!     loop {
//!         match acquisition.step(now(), true)? {
//!             Step::Ask(request) => acquisition.answered(now(), ask(&request)),
//!             Step::Wait(pause) => sleep(pause),
//!             Step::Done(grant) => return Ok(grant),
//!         }
//!     }
//! }
//! # let granted = |_: &Request| Ok(Value::Int(1_700_000_000_000_000));
//! # let grant = acquire(b"key", "token", granted, |_| {}, || Instant(1)).unwrap();
//! # assert!(grant.is_valid(Instant(1)) && grant.fence().is_some());
//! ```

mod acquisition;
mod cleanup;
mod error;
mod exchange;
mod forced_release;
mod grant;
mod note_end;
mod once;

pub use acquisition::Acquisition;
pub use cleanup::Cleanup;
pub use error::Error;
pub use exchange::{Exchange, KnownDialect, Task};
pub use forced_release::ForcedRelease;
pub use grant::{Extension, Grant, Release};
pub use note_end::NoteEnd;
pub use once::{Begun, DueAt, Once};

use crate::Instant;
use crate::machine::Response;
use crate::protocol::{Command, Fault, Inspection, LockKeys, Request, Value};
use std::sync::Arc;
use std::time::Duration;

/// How many waiters an inspection lists.
const LISTED_WAITERS: usize = 100;

/// What to do next.
#[derive(Debug)]
pub enum Step<T> {
    /// Run this request, and report to `answered` what came of it.
    Ask(Request),
    /// Wait for this long.
    Wait(Duration),
    /// The operation is over.
    Done(T),
}

/// The result of a request: the reply, or why there is none.
///
/// [`Fault::of_server`] reads the server's error, [`Fault::not_sent`] and [`Fault::unknown`] are
/// for trouble on the way.
pub type Reply = Result<Value, Fault>;

/// The request that looks at the lock of `key`.
///
/// # Errors
/// [`Error::Invalid`] for a key that cannot be one.
pub fn inspect(key: &[u8]) -> Result<Request, Error> {
    Ok(Request { keys: keys_of(key)?, command: Command::Inspect { most: LISTED_WAITERS } })
}

/// What the reply to [`inspect`] says.
///
/// # Errors
/// [`Error::Fault`] where there was no reply that makes sense.
pub fn inspected(key: &[u8], reply: Reply) -> Result<Inspection, Error> {
    let keys = keys_of(key)?;
    let inspection = reply.and_then(|value| Inspection::parse(&value));
    inspection.map_err(|fault| Error::Fault { key: keys.lock.clone(), fault })
}

fn keys_of(key: &[u8]) -> Result<Arc<LockKeys>, Error> {
    LockKeys::of(key).map(Arc::new).map_err(|message| Error::Invalid { message })
}

/// A request that was handed out at `asked`, answered by `now`. The driver's client may have a
/// pool, so the reply names no connection.
fn answered(asked: Instant, now: Instant, reply: Reply) -> Response {
    Response { sent: asked, read: now, connection: None, reply }
}

#[cfg(test)]
mod tests;
