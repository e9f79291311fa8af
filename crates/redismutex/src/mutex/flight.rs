//! Single flight: one caller computes a result, and all other callers get it.

use crate::guard::inner::GuardInner;
use crate::mutex::inner::{MutexInner, until_lost};
use crate::runtime::telemetry::WaitMetrics;
use crate::{Error, Guard, RedisMutex};
use redismutex_core::engine::{Env as _, Flight, join_flight};
use redismutex_core::external::{Step, StoreResult};
use redismutex_core::protocol::{ShareSettings, flight};
use std::time::Duration;

/// The largest result of [`RedisMutex::get_or_compute`]: 1 MiB.
pub const MAX_RESULT_BYTES: usize = flight::MAX_RESULT_BYTES;

impl RedisMutex {
    /// Returns the result that is stored for `key`. If there is none, one caller among all
    /// processes runs `compute`, and the others wait for its result.
    ///
    /// `compute` runs under the whole lock of `key`, which is renewed, whatever `limit`, `shared`
    /// and `renew` say. If that caller fails, is cancelled or dies, exactly one waiter computes
    /// instead. The result is stored beside the lock for `ttl`, during which a call costs one round
    /// trip. Callers that are already in the server's queue get it even if `ttl` is zero.
    ///
    /// ```no_run
    /// # use std::time::Duration;
    /// # async fn run(mutex: redismutex::RedisMutex) -> Result<(), redismutex::Error> {
    /// let ttl = Duration::from_secs(5);
    /// let page = mutex.get_or_compute("front-page", ttl, async || "<h1>News</h1>").await?;
    /// assert_eq!(page, b"<h1>News</h1>");
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// Those of [`acquire`](Self::acquire); `block_time` limits the wait for another caller's
    /// result. [`Error::Lost`] if the lock is lost: `compute` is dropped, and nothing is stored.
    /// [`Error::Config`] for a result above [`MAX_RESULT_BYTES`], and on a quorum.
    /// [`Error::Denied`] if the server refuses scripts.
    ///
    /// # Cancel safety
    /// Dropping the future releases the lock or leaves the queue. Other callers keep waiting.
    pub async fn get_or_compute<T: Into<Vec<u8>>>(
        &self,
        key: impl AsRef<[u8]>,
        ttl: Duration,
        compute: impl AsyncFnOnce() -> T,
    ) -> Result<Vec<u8>, Error> {
        self.try_get_or_compute(key, ttl, async || Ok(compute().await)).await
    }

    /// As [`get_or_compute`](Self::get_or_compute), for a computation that may fail.
    ///
    /// # Errors
    /// Also the error of `compute`. Only this caller gets it, and the next waiter computes.
    ///
    /// # Cancel safety
    /// As [`get_or_compute`](Self::get_or_compute).
    pub async fn try_get_or_compute<T: Into<Vec<u8>>, E: From<Error>>(
        &self,
        key: impl AsRef<[u8]>,
        ttl: Duration,
        compute: impl AsyncFnOnce() -> Result<T, E>,
    ) -> Result<Vec<u8>, E> {
        flight::check_ttl(ttl).map_err(Error::config)?;
        let guard = match self.join_flight(key.as_ref()).await? {
            Flight::Ready(result) => return Ok(result.to_vec()),
            Flight::Compute(guard) => guard,
        };
        let computed = until_lost(guard.lost(), async { compute().await.map(Into::into) }).await;
        let result = match computed.ok_or_else(|| guard.lease().error())? {
            Ok(result) => result,
            Err(error) => return guard.0.finish_work(Err(error)).await,
        };
        Ok(self.0.finish_flight(guard.0, result, ttl).await?)
    }

    /// The first half of `get_or_compute`, for the Python package.
    #[doc(hidden)]
    pub async fn join_flight(&self, key: &[u8]) -> Result<Flight<Guard>, Error> {
        self.0.join_flight(key, Guard).await
    }

    /// The second half of `get_or_compute` without the release, for the Python package.
    #[doc(hidden)]
    pub async fn store_result(&self, store: StoreResult) -> Result<(), Error> {
        self.0.store_result(store).await
    }
}

impl MutexInner {
    /// Waits for the result or the lock. `new_guard` builds the async or the blocking guard.
    pub(crate) async fn join_flight<G>(
        &self,
        key: &[u8],
        new_guard: fn(GuardInner) -> G,
    ) -> Result<Flight<G>, Error> {
        let servers = &self.client.servers;
        if servers.is_quorum() {
            return Err(Error::config(
                "get_or_compute needs one server that stores the result: it does not work with a \
                 quorum. Use one server, Sentinel or a cluster",
            ));
        }
        let mutex = self.clone().changed(|settings| {
            // Only the reply to the release tells whether a result that was not stored is valid.
            settings.wait_for_release = true;
            settings.renew = true;
            settings.share = ShareSettings::default();
        });
        let (keys, unique) = mutex.begin(key, None)?;
        if self.client.may_overtake_release(key, mutex.settings.block_time) {
            self.client.wait_for_releases(key).await;
        }
        let (settings, token) = (&mutex.settings, flight::token(&unique));
        let _waiting = WaitMetrics::new(&keys.lock, &settings.label);
        match join_flight(servers, settings, &keys, token.clone()).await {
            Ok(Flight::Ready(result)) => Ok(Flight::Ready(result)),
            Ok(Flight::Compute(held)) => Ok(Flight::Compute(new_guard(mutex.guard(held)))),
            Err(failure) => {
                Err(self.with_holder(Error::of_acquire(&keys.lock, failure), &token).await)
            }
        }
    }

    /// Stores `result` and releases the lock.
    pub(crate) async fn finish_flight(
        &self,
        guard: GuardInner,
        result: Vec<u8>,
        ttl: Duration,
    ) -> Result<Vec<u8>, Error> {
        let timeout_at = self.client.env().now() + guard.lease().valid_for();
        let store =
            StoreResult::new(guard.key().as_bytes(), guard.value(), &result, ttl, timeout_at);
        let stored = async { self.store_result(store?).await }.await;
        let released = guard.release().await;
        match stored {
            // A new primary may not know a valid lock yet. The release tells whether it was lost.
            Err(Error::Lost { .. }) => released.map(|()| result),
            // A stored result was computed under the lock, whatever happened to the release.
            stored => stored.map(|()| result),
        }
    }

    pub(crate) async fn store_result(&self, mut store: StoreResult) -> Result<(), Error> {
        let env = self.client.env();
        loop {
            match store.step(env.now())? {
                Step::Ask(request) => {
                    let reply = self.client.reply(request).await?;
                    store.answered(env.now(), reply);
                }
                Step::Wait(pause) => env.sleep_until(env.now() + pause).await,
                Step::Done(()) => return Ok(()),
            }
        }
    }
}
