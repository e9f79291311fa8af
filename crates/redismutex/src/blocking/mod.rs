//! The blocking API. It needs no async runtime, and the calling thread reads the socket itself.
//!
//! Threads that wait share one connection and take turns at reading it.
//!
//! ```no_run
//! use redismutex::blocking::RedisMutex;
//!
//! let mutex = RedisMutex::connect("redis://localhost:6379/1")?;
//! let guard = mutex.acquire("YOUR-MUTEX-KEY")?;
//! println!("{} {:?}", guard.key(), guard.fence());
//! guard.release()?;
//! # Ok::<(), redismutex::Error>(())
//! ```

// rustdoc lists methods in the order of their modules, so `acquire` stays first.
mod acquire;
mod flight;
mod guard;
mod leader;
pub(crate) mod multi_guard;
mod repeat;
pub(crate) mod server;

pub use guard::{Guard, Turn};
pub use multi_guard::MultiGuard;
pub use repeat::Turns;
#[doc(hidden)]
pub use server::Server;

use crate::inspect::all::{Inspections, OwnedLock, inspect_all, inspect_owned};
use crate::mutex::builder::{BuilderConfig, builder_settings};
use crate::mutex::inner::MutexInner;
use crate::mutex::mutex_settings;
use crate::once::once;
use crate::runtime::block_on;
use crate::runtime::client::Client;
use crate::runtime::os::ReaderChoice;
use crate::{Cause, Error, Holder, Inspection, Once, Schedule};
use redismutex_core::quorum::InspectGoal;
use std::fmt;
use std::time::Duration;

/// Runs `work`, and calls `interrupt` every 50 ms while `work` waits for a server. If `interrupt`
/// returns `true`, the wait ends.
///
/// The interrupted call returns [`Error::Interrupted`]. An interrupted acquisition leaves no lock
/// behind; an interrupted release goes on in the background.
///
/// ```no_run
/// # fn run(mutex: redismutex::blocking::RedisMutex) -> Result<(), redismutex::Error> {
/// use redismutex::blocking::interruptible;
/// use std::sync::Arc;
/// use std::sync::atomic::{AtomicBool, Ordering};
///
/// let stop = Arc::new(AtomicBool::new(false)); // set by a signal handler or another thread
/// let is_over = { let stop = stop.clone(); move || stop.load(Ordering::Relaxed) };
/// let guard = interruptible(is_over, || mutex.acquire("import"))?;
/// # Ok(())
/// # }
/// ```
pub fn interruptible<T>(interrupt: impl FnMut() -> bool + 'static, work: impl FnOnce() -> T) -> T {
    interruptible_every(block_on::INTERRUPT_INTERVAL, interrupt, work)
}

/// [`interruptible`] with another interval, for the Python package, where many threads may wait.
#[doc(hidden)]
pub fn interruptible_every<T>(
    interval: Duration,
    interrupt: impl FnMut() -> bool + 'static,
    work: impl FnOnce() -> T,
) -> T {
    let check = block_on::InterruptCheck { callback: Box::new(interrupt), interval };
    block_on::interruptible(check, work)
}

fn wait<T>(client: &Client, future: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
    block_on::block_on(client, future).unwrap_or(Err(Error::Interrupted))
}

/// Builds a blocking [`RedisMutex`].
///
/// ```no_run
/// use redismutex::blocking::RedisMutex;
/// use std::time::Duration;
///
/// let mutex = RedisMutex::builder("redis://localhost:6379/1")
///     .expiry(Duration::from_secs(12))
///     .connect()?;
/// # Ok::<(), redismutex::Error>(())
/// ```
#[derive(Clone, Debug)]
#[must_use = "a builder does nothing until it connects"]
pub struct Builder(pub(crate) BuilderConfig);

impl crate::Builder {
    /// A builder of the blocking mutex with the same settings, for the Python package.
    #[doc(hidden)]
    pub fn into_blocking(self) -> Builder {
        Builder(self.0)
    }
}

impl Builder {
    builder_settings!();

    /// Connects.
    ///
    /// # Errors
    /// As [`crate::Builder::connect`].
    pub fn connect(self) -> Result<RedisMutex, Error> {
        let mutex = self.build()?;
        mutex.wait(mutex.0.client.connect())?;
        Ok(mutex)
    }

    /// Checks the settings without connecting. The first acquisition connects.
    ///
    /// # Errors
    /// As [`crate::Builder::build`].
    pub fn build(self) -> Result<RedisMutex, Error> {
        Ok(RedisMutex(self.0.build(ReaderChoice::Waiters)?))
    }
}

/// A distributed mutex for threads: a connection and settings. Cheap to clone; it holds no locks
/// itself.
///
/// The methods are blocking versions of [`crate::RedisMutex`]'s, with the same guarantees. Do not
/// call them in async code: they would block the executor's other tasks, possibly including the
/// lock's holder.
///
/// ```no_run
/// use redismutex::blocking::RedisMutex;
///
/// let mutex = RedisMutex::connect("redis://localhost:6379/1")?;
/// if let Some(guard) = mutex.try_acquire("nightly")? {
///     println!("the first one tonight");
///     guard.release()?;
/// }
/// # Ok::<(), redismutex::Error>(())
/// ```
#[derive(Clone)]
pub struct RedisMutex(pub(crate) MutexInner);

impl RedisMutex {
    /// Lets only one caller run in each period, however many hosts call this. Periods follow the
    /// server's clock.
    ///
    /// # Errors
    /// As [`crate::RedisMutex::once`].
    pub fn once(
        &self,
        key: impl AsRef<[u8]>,
        schedule: impl Into<Schedule>,
    ) -> Result<Once<Turn>, Error> {
        self.wait(once(&self.0, &self.0.prefixed(key.as_ref()), &schedule.into(), Turn::new))
    }

    /// Waits up to two seconds for the releases that were left to the background, and returns
    /// whether all were confirmed. See [`crate::RedisMutex::flush`].
    pub fn flush(&self) -> bool {
        interruptible(|| false, || block_on::block_on(&self.0.client, self.0.client.flush()))
            == Some(true)
    }

    /// Like [`crate::RedisMutex::wait_trouble`]. Call it from a thread other than the waiting one.
    pub fn wait_trouble(&self, key: impl AsRef<[u8]>) -> Option<Cause> {
        self.0.wait_trouble(&self.0.prefixed(key.as_ref()))
    }

    /// The current holder of `key`, for diagnostics.
    ///
    /// # Errors
    /// As [`crate::RedisMutex::holder`].
    pub fn holder(&self, key: impl AsRef<[u8]>) -> Result<Option<Holder>, Error> {
        Ok(self.inspect_for(key.as_ref(), InspectGoal::Holder)?.holder)
    }

    /// The current holder and waiters of `key`, for diagnostics.
    ///
    /// # Errors
    /// As [`crate::RedisMutex::holder`].
    pub fn inspect(&self, key: impl AsRef<[u8]>) -> Result<Inspection, Error> {
        self.wait(self.0.inspect(&self.0.prefixed(key.as_ref())))
    }

    /// [`inspect`](Self::inspect) with one waiter at most, and with any goal for a quorum. For
    /// the Python package and the command line.
    #[doc(hidden)]
    pub fn inspect_for(&self, key: &[u8], goal: InspectGoal) -> Result<Inspection, Error> {
        self.wait(self.0.inspect_for(&self.0.prefixed(key), goal))
    }

    /// Checks many locks in one round trip, each a key and an owner token. For the Python package.
    #[doc(hidden)]
    pub fn inspect_owned(&self, locks: &[OwnedLock]) -> Result<Inspections, Error> {
        self.wait(async { Ok(inspect_owned(&self.0, locks).await) })
    }

    /// [`inspect`](Self::inspect) for many locks in one round trip, with the first waiter of each.
    /// The results are in the order of `keys`. Pass up to a few hundred keys at a time.
    ///
    /// # Errors
    /// As [`crate::RedisMutex::inspect_all`].
    pub fn inspect_all(
        &self,
        keys: &[impl AsRef<[u8]>],
    ) -> Result<Vec<Result<Inspection, Error>>, Error> {
        self.wait(inspect_all(&self.0, &self.0.all_prefixed(keys)))
    }

    /// Releases the lock of `key`, whoever holds it. Returns whether the lock was held.
    ///
    /// # Errors
    /// As [`crate::RedisMutex::release_by_force`].
    pub fn release_by_force(&self, key: impl AsRef<[u8]>) -> Result<bool, Error> {
        self.wait(self.0.release_by_force(&self.0.prefixed(key.as_ref())))
    }

    /// The servers that store the locks, such as the primaries of a cluster, for tools that send
    /// other commands.
    ///
    /// # Errors
    /// [`Error::Unavailable`] if they cannot be reached within seconds, however long `block_time`
    /// is.
    pub fn servers(&self) -> Result<Vec<Server>, Error> {
        Ok(Server::all_of(self)?.into_iter().find(|it| !it.is_empty()).unwrap_or_default())
    }

    /// The servers of each voter of a quorum, or none if it is unreachable, for the command line.
    #[doc(hidden)]
    pub fn servers_by_voter(&self) -> Result<Vec<Vec<Server>>, Error> {
        Server::all_of(self)
    }

    pub(crate) fn wait<T>(
        &self,
        future: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        wait(&self.0.client, future)
    }

    mutex_settings!();
}

impl fmt::Debug for RedisMutex {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "RedisMutex({})", self.address())
    }
}
