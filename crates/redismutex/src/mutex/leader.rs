//! Leader election: leading, and following the leader.

use crate::guard::inner::GuardInner;
use crate::mutex::inner::MutexInner;
use crate::{Error, Holder, Key, Lease, RedisMutex};
use redismutex_core::DEFAULT_DELAY;
use redismutex_core::engine::{Env as _, Event, EventKind};
use redismutex_core::machine::{AttemptOutcome, HolderWatch, Repeat};
use std::borrow::Cow;
use std::fmt::Display;
use std::time::Duration;

impl RedisMutex {
    /// Runs `work` in one process at a time, and campaigns again whenever the lock is lost.
    ///
    /// Call this in every replica. It waits for the lock without limit and renews it, whatever
    /// `block_time` and `renew` say. If the lock is lost, the future of `work` is dropped, and
    /// after a second this process queues again. Each term gets a fresh clone of `work`, so state
    /// that must outlast a term belongs in an `Arc`. If `work` returns while it has the lock,
    /// `lead` releases the lock and returns that value. With [`with_limit`](Self::with_limit), that
    /// many processes lead at once.
    ///
    /// ```no_run
    /// # async fn publish_outbox(_: Option<redismutex::Fence>) {}
    /// # async fn run(mutex: redismutex::RedisMutex, shutdown: impl Future<Output = ()>) -> Result<(), redismutex::Error> {
    /// let leading =
    ///     mutex.lead("leader-outbox", async |lease| publish_outbox(lease.fence()).await);
    /// tokio::select! {
    ///     ended = leading => ended?,
    ///     () = shutdown => {}
    /// }
    /// // The next leader starts at once, and not when the lease has ended.
    /// mutex.flush().await;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// Pass the [`fence`](Lease::fence) to the store that the leader writes to. A leader whose key
    /// was deleted works on until its next renewal. Tasks that it has spawned are not stopped, so
    /// let them await [`Lease::ended`].
    ///
    /// A candidate outlasts any outage, and also a password that has changed. Let your
    /// health check ask [`wait_trouble`](Self::wait_trouble), and fail it if `lead` has returned an
    /// error, as it does for a password that was wrong from the start.
    ///
    /// `max_hold` also applies to a leader. A term that reaches it ends as a loss.
    ///
    /// # Errors
    /// Only those that waiting does not fix: [`Error::Config`], [`Error::Denied`] and
    /// [`Error::Forked`].
    ///
    /// # Cancel safety
    /// Dropping the future resigns: `work` is dropped, and the lock is released in the background.
    /// Call [`flush`](Self::flush) before the process exits.
    pub async fn lead<F: Future>(
        &self,
        key: impl AsRef<[u8]>,
        work: impl FnOnce(Lease) -> F + Clone,
    ) -> Result<F::Output, Error> {
        let mut candidate = Candidate::new(&self.0, key.as_ref(), None);
        loop {
            let guard = candidate.elected().await?;
            let value = guard.lease().run(work.clone()).await.ok();
            if let Some(value) = candidate.end_term(guard, value).await {
                return Ok(value);
            }
        }
    }

    /// Like [`lead`](Self::lead), but an error of `work` does not end it. The error is logged with
    /// the feature `tracing`, the lock passes on, and this process queues again after
    /// `retry_delay`. So a fault that all replicas meet does not leave them without a leader.
    ///
    /// # Errors
    /// As for `lead`.
    ///
    /// # Cancel safety
    /// As for `lead`.
    pub async fn lead_with_retry<T, E: Display, F: Future<Output = Result<T, E>>>(
        &self,
        key: impl AsRef<[u8]>,
        retry_delay: Duration,
        work: impl FnOnce(Lease) -> F + Clone,
    ) -> Result<T, Error> {
        let mut candidate = Candidate::new(&self.0, key.as_ref(), Some(retry_delay));
        loop {
            let guard = candidate.elected().await?;
            let value = guard.lease().run(work.clone()).await.ok().and_then(|it| candidate.ok(it));
            if let Some(value) = candidate.end_term(guard, value).await {
                return Ok(value);
            }
        }
    }

    /// Waits until the holder of `key` is another than `seen`, and returns it. `None` means that
    /// the lock is free. With the holder's [`label`](Holder::label), this follows a leader.
    ///
    /// ```no_run
    /// # async fn run(mutex: redismutex::RedisMutex) {
    /// let mut leader = None;
    /// loop {
    ///     match mutex.next_holder("leader-outbox", leader.as_ref()).await {
    ///         Ok(next) => leader = next,
    ///         Err(_outage) => tokio::time::sleep(std::time::Duration::from_secs(1)).await,
    ///     }
    ///     println!("the leader is {:?}", leader.as_ref().map(|it| &it.label));
    /// }
    /// # }
    /// ```
    ///
    /// It asks the server every [`delay`](crate::Builder::delay), so it may miss a short term.
    /// After a restart or a failover, the leader may still restore its lock. So a lock counts as
    /// free only if two polls in a row find it so, outside a failover pause. Several shares count
    /// as one holder; [`inspect`](Self::inspect) lists them.
    ///
    /// # Errors
    /// As for [`holder`](Self::holder). An outage is an error, since the holder is then unknown.
    ///
    /// # Cancel safety
    /// Cancel safe: it only reads.
    pub async fn next_holder(
        &self,
        key: impl AsRef<[u8]>,
        seen: Option<&Holder>,
    ) -> Result<Option<Holder>, Error> {
        next_holder(&self.0, key.as_ref(), seen).await
    }
}

/// One process that stands for leader, in the async or the blocking API.
pub(crate) struct Candidate<'a> {
    mutex: MutexInner,
    key: Cow<'a, [u8]>,
    machine: Repeat,
    backoff: Duration,
}

impl<'a> Candidate<'a> {
    pub(crate) fn new(mutex: &MutexInner, key: &'a [u8], retry_delay: Option<Duration>) -> Self {
        Self {
            mutex: mutex.clone().persistent(),
            key: mutex.prefixed(key),
            machine: Repeat::retrying_leader(retry_delay),
            backoff: Duration::ZERO,
        }
    }

    /// Waits for the next term. The acquisition outlasts any outage by itself.
    pub(crate) async fn elected(&self) -> Result<GuardInner, Error> {
        self.mutex.client.ready()?;
        let env = self.mutex.client.env();
        env.sleep_until(env.now() + self.backoff).await;
        self.mutex.acquire(&self.key).await.inspect_err(|error| self.report(error))
    }

    /// The value of the work, or `None` after logging its error.
    pub(crate) fn ok<T>(&self, result: Result<T, impl Display>) -> Option<T> {
        result.inspect_err(|error| self.report(error)).ok()
    }

    fn report(&self, error: impl Display) {
        let key = Key::new(&self.key);
        let label = self.mutex.settings.label.clone();
        let kind = EventKind::LeaderFailed(format!("{error:#}"));
        self.mutex.client.env().report(Event { key, label, kind });
    }

    /// Releases the lock. Returns the `value` of the work, unless the candidate campaigns again.
    pub(crate) async fn end_term<T>(&mut self, guard: GuardInner, value: Option<T>) -> Option<T> {
        let outcome = match guard.is_valid() && guard.release_after_work().await.is_ok() {
            true if value.is_some() => AttemptOutcome::Ended,
            true => AttemptOutcome::Failed,
            false => AttemptOutcome::Lost,
        };
        let Some(backoff) = self.machine.after(self.mutex.client.env().now(), outcome) else {
            return value;
        };
        self.backoff = backoff;
        None
    }
}

pub(crate) async fn next_holder(
    mutex: &MutexInner,
    key: &[u8],
    seen: Option<&Holder>,
) -> Result<Option<Holder>, Error> {
    mutex.settings.check_values().map_err(Error::config)?;
    // `Settings::delay` would poll every millisecond for a mutex that never waits.
    let env = mutex.client.env();
    let delay = mutex.settings.delay.unwrap_or(DEFAULT_DELAY);
    let mut watch = HolderWatch::default();
    loop {
        let lock = mutex.inspect_with_waiters(&mutex.prefixed(key), 0).await?;
        let [seen, found] = [seen, lock.holder.as_ref()].map(|it| Some(it?.value.as_str()));
        if watch.has_changed(seen, found, lock.settles.is_some()) {
            return Ok(lock.holder);
        }
        env.sleep_until(env.now() + delay).await;
    }
}
