//! Single flight for the blocking API.

use super::{Guard, RedisMutex};
use crate::{Error, Key};
use redismutex_core::engine::Flight;
use redismutex_core::external::RetriedWrite;
use redismutex_core::protocol::flight;
use std::time::Duration;

impl RedisMutex {
    /// Returns the result that is stored for `key`. If there is none, one caller among all
    /// processes runs `compute`, and the others wait for its result. See
    /// [`crate::RedisMutex::get_or_compute`].
    ///
    /// ```no_run
    /// # use std::time::Duration;
    /// # fn run(mutex: redismutex::blocking::RedisMutex) -> Result<(), redismutex::Error> {
    /// let page = mutex.get_or_compute("front-page", Duration::from_secs(5), || "<h1>News</h1>")?;
    /// assert_eq!(page, b"<h1>News</h1>");
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// As in the async API, except that `compute` runs to its end even if the lock is lost.
    pub fn get_or_compute<T: Into<Vec<u8>>>(
        &self,
        key: impl AsRef<[u8]>,
        ttl: Duration,
        compute: impl FnOnce() -> T,
    ) -> Result<Vec<u8>, Error> {
        self.try_get_or_compute(key, ttl, || Ok(compute()))
    }

    /// As [`get_or_compute`](Self::get_or_compute), for a computation that may fail.
    ///
    /// # Errors
    /// Also the error of `compute`. Only this caller gets it, and a waiter computes.
    pub fn try_get_or_compute<T: Into<Vec<u8>>, E: From<Error>>(
        &self,
        key: impl AsRef<[u8]>,
        ttl: Duration,
        compute: impl FnOnce() -> Result<T, E>,
    ) -> Result<Vec<u8>, E> {
        flight::check_ttl(ttl).map_err(Error::config)?;
        self.try_get_or_compute_with_ttl(key, |_| ttl, compute)
    }

    /// As [`try_get_or_compute`](Self::try_get_or_compute), where `ttl` is a function of the
    /// result, as for an access token.
    ///
    /// # Errors
    /// As [`try_get_or_compute`](Self::try_get_or_compute).
    pub fn try_get_or_compute_with_ttl<T: Into<Vec<u8>>, E: From<Error>>(
        &self,
        key: impl AsRef<[u8]>,
        ttl: impl FnOnce(&[u8]) -> Duration,
        compute: impl FnOnce() -> Result<T, E>,
    ) -> Result<Vec<u8>, E> {
        let key = Key::new(&self.0.prefixed(key.as_ref()));
        let computation = match self.wait(self.0.begin_flight(&key))? {
            Flight::Ready(result) => return Ok(result.to_vec()),
            Flight::Compute(computation) => computation,
        };
        match compute().map(Into::into) {
            Ok(result) => Ok(self.wait(self.0.finish_flight(computation, ttl(&result), result))?),
            Err(error) => {
                // The error of the computation takes precedence over that of the release.
                let _ = self.wait(computation.abandon());
                Err(error)
            }
        }
    }

    /// Deletes the result that is stored for `key`; see [`crate::RedisMutex::invalidate`].
    ///
    /// # Errors
    /// As in the async API.
    pub fn invalidate(&self, key: impl AsRef<[u8]>) -> Result<(), Error> {
        self.wait(self.0.invalidate(&self.0.prefixed(key.as_ref())))
    }

    /// The first half of `get_or_compute`, for the Python package.
    #[doc(hidden)]
    pub fn join_flight(&self, key: &[u8]) -> Result<Flight<Guard>, Error> {
        self.wait(self.0.join_flight(key, Guard))
    }

    /// Sends a write that needs no guard, for the Python package.
    #[doc(hidden)]
    pub fn write(&self, write: RetriedWrite) -> Result<(), Error> {
        self.wait(self.0.write(write))
    }
}
