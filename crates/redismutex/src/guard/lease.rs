//! A read-only view of a lease, for threads and tasks that do not own the guard.

use super::watch::EndWatch;
use crate::error::Cause;
use crate::sys::clock;
use crate::sys::process::OwnerProcess;
use crate::{Error, Fence, Key, Loss};
use redismutex_core::Instant;
use redismutex_core::engine::{Ending, Lease as EngineLease};
use redismutex_core::external::EarlyRelease;
use redismutex_core::machine::LossReason;
use std::fmt;
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

/// A read-only handle on a guard's lease, for other threads and tasks. Cheap to clone; it neither
/// renews nor releases the lock.
///
/// The lease of a [`MultiGuard`](crate::MultiGuard) covers all its keys: it is as short as the
/// shortest, and lost when any is.
///
/// ```no_run
/// # use std::time::Duration;
/// # fn run(mutex: redismutex::blocking::RedisMutex) -> Result<(), redismutex::Error> {
/// let guard = mutex.acquire("import")?;
/// let lease = guard.lease();
/// std::thread::spawn(move || {
///     while !lease.ended_within(Duration::from_secs(1)) {
///         println!("ours for another {:?}", lease.remaining());
///     }
/// });
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct Lease {
    lease: Arc<EngineLease>,
    others: Option<Arc<MultiKeyLeases>>,
    origin: OwnerProcess,
}

/// The leases of a guard's keys after the first.
struct MultiKeyLeases {
    leases: Vec<Arc<EngineLease>>,
    #[cfg(feature = "tokio-util")]
    tokens: ParentTokens,
}

/// The parent of a lease's cancellation tokens, for each [`Ending`].
#[cfg(feature = "tokio-util")]
type ParentTokens = [std::sync::OnceLock<tokio_util::sync::CancellationToken>; 2];

impl Lease {
    pub(crate) fn new(lease: Arc<EngineLease>, origin: OwnerProcess) -> Self {
        Self { lease, others: None, origin }
    }

    /// This lease of one key, joined with the `leases` of other keys.
    pub(crate) fn and(self, leases: Vec<Arc<EngineLease>>) -> Self {
        let others = MultiKeyLeases {
            leases,
            #[cfg(feature = "tokio-util")]
            tokens: ParentTokens::default(),
        };
        Self { others: Some(Arc::new(others)), ..self }
    }

    fn others(&self) -> &[Arc<EngineLease>] {
        self.others.as_ref().map_or(&[], |others| &others.leases)
    }

    fn all(&self) -> impl Iterator<Item = &Arc<EngineLease>> {
        std::iter::once(&self.lease).chain(self.others())
    }

    /// The least `time` of any key; zero in a forked child.
    fn shortest(&self, time: fn(&EngineLease, Instant) -> Duration) -> Duration {
        if !self.origin.is_here() {
            return Duration::ZERO;
        }
        self.all().map(|lease| time(lease, clock::now())).min().unwrap_or_default()
    }

    /// The first key that is lost, and why.
    fn first_loss(&self) -> Option<(&Key, LossReason)> {
        // A forked child must not lock a `Mutex` that another thread may have held during the fork.
        if !self.origin.is_here() {
            return Some((&self.lease.keys.lock, LossReason::TakenAway));
        }
        self.all().find_map(|it| Some((&it.keys.lock, it.known_loss(clock::now())?)))
    }

    /// The fencing token of the grant. `None` if the server does not allow scripts, and for several
    /// keys, each of which has [its own](crate::MultiGuard::fence).
    pub fn fence(&self) -> Option<Fence> {
        if self.others().is_empty() { self.lease.fence } else { None }
    }

    /// Whether the lock is guaranteed to be held now; see
    /// [`Guard::is_valid`](crate::Guard::is_valid).
    #[must_use]
    pub fn is_valid(&self) -> bool {
        self.origin.is_here() && self.all().all(|lease| lease.is_valid(clock::now()))
    }

    /// How long the lock is guaranteed even if the server never answers again. This is
    /// [`remaining`](Self::remaining), but at most
    /// [`longest_lease`](crate::Builder::longest_lease) since the last reply.
    pub fn valid_for(&self) -> Duration {
        self.shortest(EngineLease::valid_for)
    }

    /// The time until the lease ends; see [`Guard::remaining`](crate::Guard::remaining).
    pub fn remaining(&self) -> Duration {
        self.shortest(EngineLease::remaining)
    }

    /// Why the lock was lost; `None` while it is ours, and after it was released or leaked in time.
    ///
    /// A release that waits for its reply may find that the lock was [taken away](Loss::TakenAway).
    /// That shows here, but does not complete [`lost`](Self::lost).
    #[must_use]
    pub fn loss(&self) -> Option<Loss> {
        self.first_loss().map(|(_, reason)| Loss::of(reason))
    }

    /// The cause that [`Error::Lost`] would name. Public for the Python package.
    #[doc(hidden)]
    pub fn describe_loss(&self) -> Option<String> {
        self.first_loss().map(|(_, reason)| reason.to_string())
    }

    /// The key that [`loss`](Self::loss) is about.
    pub fn lost_key(&self) -> Option<&Key> {
        self.first_loss().map(|(key, _)| key)
    }

    /// Why the last renewal failed; `None` after one that succeeded. The lock is ours until the
    /// lease ends.
    pub fn renewal_fault(&self) -> Option<Cause> {
        if !self.origin.is_here() {
            return None;
        }
        self.all().find_map(|it| it.renewal_fault()).map(Cause::new)
    }

    /// Completes when the lock is lost, or at once in a forked child. Never completes after a
    /// release. Each poll reads the clock, so it is right even just after the process has stalled.
    ///
    /// A task that may outlive the guard awaits [`ended`](Self::ended) instead.
    ///
    /// # Cancel safety
    /// Cancel safe.
    pub fn lost(&self) -> impl Future<Output = ()> + Send + use<> {
        self.watch(Ending::Loss)
    }

    /// Completes when the lock no longer protects the work: when it is lost, or when its guard is
    /// released, dropped, leaked or downgraded. It is ready before the release is sent. Of several
    /// keys, the first to end counts. Each poll reads the clock, as for [`lost`](Self::lost).
    ///
    /// A spawned task needs this, because it goes on when its caller returns or is cancelled:
    ///
    /// ```no_run
    /// # async fn import() {}
    /// # async fn run(mutex: redismutex::RedisMutex) -> Result<(), Box<dyn std::error::Error>> {
    /// let task = |lease: redismutex::Lease| async move {
    ///     tokio::select! {
    ///         biased; // Check for the end before each step of the work.
    ///         () = lease.ended() => {}
    ///         () = import() => {}
    ///     }
    /// };
    /// mutex.acquire("import").await?.run(|lease| tokio::spawn(task(lease))).await??;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// The release does not wait for the task, so a step that is running on another thread may
    /// overlap with the next holder.
    ///
    /// # Cancel safety
    /// Cancel safe.
    pub fn ended(&self) -> impl Future<Output = ()> + Send + use<> {
        self.watch(Ending::Any)
    }

    fn watch(&self, ending: Ending) -> impl Future<Output = ()> + Send + use<> {
        let mut watch = EndWatch::new(ending, &self.lease, self.others(), self.origin);
        poll_fn(move |cx| watch.poll_work(cx, |_| Poll::<()>::Pending).map(drop))
    }

    /// Polls `work` until it is done or the lock is lost. The caller pins it, because passing it by
    /// value would store it twice.
    pub(crate) async fn until_lost<F: Future>(
        &self,
        mut work: Pin<&mut F>,
    ) -> Result<F::Output, Error> {
        let mut watch = EndWatch::new(Ending::Loss, &self.lease, self.others(), self.origin);
        let value = poll_fn(|cx| watch.poll_work(cx, |cx| work.as_mut().poll(cx))).await;
        value.ok_or_else(|| self.error())
    }

    /// Runs `work` until it is done or the lock is lost. A lost lease does not even call `work`.
    pub(crate) async fn run<F: Future>(
        self,
        work: impl FnOnce(Self) -> F,
    ) -> Result<F::Output, Error> {
        let lease = self.clone();
        self.until_lost(pin!(async move { work(lease).await })).await
    }

    /// A token that is cancelled when the lock is lost, or at once in a forked child, but not by a
    /// release. Needs no task or runtime. Cancelling the token affects neither the lock nor other
    /// tokens.
    ///
    /// A token has no clock of its own: the crate's threads cancel it. So just after a stall of the
    /// process it may lag behind [`lost`](Self::lost) and [`is_valid`](Self::is_valid), which read
    /// the clock.
    #[cfg(feature = "tokio-util")]
    pub fn cancellation_token(&self) -> tokio_util::sync::CancellationToken {
        self.token(Ending::Loss)
    }

    /// [`ended`](Self::ended) as a token: a [`cancellation_token`](Self::cancellation_token) that
    /// is also cancelled when the guard is given up, before the release is sent.
    #[cfg(feature = "tokio-util")]
    pub fn ended_token(&self) -> tokio_util::sync::CancellationToken {
        self.token(Ending::Any)
    }

    #[cfg(feature = "tokio-util")]
    fn token(&self, ending: Ending) -> tokio_util::sync::CancellationToken {
        use tokio_util::sync::CancellationToken;
        struct CancelOnWake(CancellationToken);
        impl std::task::Wake for CancelOnWake {
            fn wake(self: Arc<Self>) {
                self.0.cancel();
            }
        }
        let token = CancellationToken::new();
        if !self.origin.is_here() {
            token.cancel();
            return token;
        }
        // Only one parent token is registered with the lease. Each caller gets a child token.
        let register = || {
            let waker = std::task::Waker::from(Arc::new(CancelOnWake(token.clone())));
            self.all().for_each(|lease| lease.wake_at(ending, waker.clone()));
            token.clone()
        };
        let child = |of: &ParentTokens| of[ending as usize].get_or_init(register).child_token();
        match &self.others {
            Some(others) => child(&others.tokens),
            None => {
                self.lease.attached(ParentTokens::default).as_deref().map(child).unwrap_or(token)
            }
        }
    }

    /// Blocks this thread for up to `timeout`, and returns whether the lock was lost.
    #[cfg(feature = "blocking")]
    #[must_use]
    pub fn lost_within(&self, timeout: Duration) -> bool {
        crate::runtime::block_on::park_until(clock::now() + timeout, self.lost()).is_some()
    }

    /// Blocks this thread for up to `timeout`, and returns whether the lease has
    /// [`ended`](Self::ended).
    #[cfg(feature = "blocking")]
    pub fn ended_within(&self, timeout: Duration) -> bool {
        crate::runtime::block_on::park_until(clock::now() + timeout, self.ended()).is_some()
    }

    /// Whether [`lost`](Self::lost) has completed, for the Python package.
    #[doc(hidden)]
    pub fn is_lost(&self) -> bool {
        !self.origin.is_here() || self.all().any(|it| it.loss_at(clock::now()).is_some())
    }

    /// Sends the events of the first key's lease to `observer`, for the Python package.
    #[doc(hidden)]
    pub fn observe(&self, observer: redismutex_core::engine::Observer) {
        self.lease.observe(observer);
    }

    /// Replaces the rest of `min_hold`, for the command line and the Python package.
    #[doc(hidden)]
    pub fn keep_for(&self, min_hold: Duration) {
        if self.origin.is_here() {
            self.all().for_each(|lease| lease.keep_for(clock::now(), min_hold));
        }
    }

    /// See [`EngineLease::begin_release`]. For the command line and the Python package.
    #[doc(hidden)]
    pub fn begin_release(&self) -> Option<Arc<EarlyRelease>> {
        if self.origin.is_here() { self.lease.begin_release(clock::now()) } else { None }
    }

    /// See [`EngineLease::set_in_block`]. For the Python package.
    #[doc(hidden)]
    pub fn set_in_block(&self, is_in_block: bool) {
        if self.origin.is_here() {
            self.lease.set_in_block(is_in_block);
        }
    }

    /// See [`EngineLease::dismiss_stand_in`]. For the Python package.
    #[doc(hidden)]
    pub fn dismiss_stand_in(&self) {
        if self.origin.is_here() {
            self.lease.dismiss_stand_in();
        }
    }

    /// Whether the `max_hold` of any key ends within `time`, for the command line.
    #[doc(hidden)]
    pub fn max_hold_ends_within(&self, time: Duration) -> bool {
        self.origin.is_here() && self.all().any(|it| it.max_hold_ends_before(clock::now() + time))
    }

    pub(crate) fn error(&self) -> Error {
        if let Some((key, reason)) = self.first_loss() {
            return Error::lost(key, Some(reason));
        }
        // Pass the deadline as the time, because the timer may not have recorded the loss yet.
        Error::lost(&self.lease.keys.lock, self.lease.loss_at(self.lease.deadline()))
    }
}

impl fmt::Debug for Lease {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut shown = f.debug_struct("Lease");
        match self.others() {
            [] => shown.field("key", &self.lease.keys.lock),
            _ => shown.field("keys", &self.all().map(|it| &it.keys.lock).collect::<Vec<_>>()),
        };
        shown.field("remaining", &self.remaining()).finish_non_exhaustive()
    }
}

#[cfg(all(test, feature = "blocking"))]
mod deadline_tests;

#[cfg(test)]
mod tests {
    use super::*;
    use redismutex_core::machine::LeaseState;
    use redismutex_core::protocol::LockKeys;
    use std::task::{Context, Waker};

    /// The lease of a guard that was acquired in `origin`.
    pub(super) fn lease(origin: OwnerProcess, expiry: Duration) -> Lease {
        let keys = LockKeys::of(b"key").unwrap().into();
        let state = LeaseState::new(clock::now() + expiry, expiry, None);
        Lease::new(Arc::new(EngineLease::new(keys, "token".into(), "".into(), None, state)), origin)
    }

    #[test]
    fn lease_that_expired_before_its_timer_ran_was_not_taken_away() {
        let error = lease(OwnerProcess::here(), Duration::ZERO).error();
        assert!(matches!(error, Error::Lost { loss: Loss::Expired { .. }, .. }), "{error:?}");
    }

    #[test]
    fn lost_reads_the_clock_and_needs_no_timer() {
        let is_lost = |lease: &Lease| {
            pin!(lease.lost()).poll(&mut Context::from_waker(Waker::noop())).is_ready()
        };
        let [valid, expired, released] =
            [3600, 0, 3600].map(|it| lease(OwnerProcess::here(), Duration::from_secs(it)));
        released.lease.end();
        assert_eq!([&valid, &expired, &released].map(is_lost), [false, true, false]);
        assert!(is_lost(&valid.and(vec![expired.lease])));
    }

    #[test]
    fn watch_of_several_keys_follows_a_release_and_a_shortened_lease_without_a_timer() {
        const SHORT: Duration = Duration::from_millis(20);
        let shorten = |lease: &EngineLease| {
            lease.extend(clock::now(), SHORT).unwrap();
            std::thread::sleep(SHORT);
        };
        for change in [EngineLease::end, shorten] {
            let [first, last] =
                [(); 2].map(|()| lease(OwnerProcess::here(), Duration::from_hours(1)));
            let mut ended = pin!(first.and(vec![last.lease.clone()]).ended());
            let cx = &mut Context::from_waker(Waker::noop());
            assert!(ended.as_mut().poll(cx).is_pending());
            change(&last.lease);
            assert!(ended.poll(cx).is_ready());
        }
    }

    #[test]
    fn forked_child_learns_at_once_that_the_lock_is_not_its_own() {
        for (origin, is_lost) in [(OwnerProcess::here(), false), (OwnerProcess::parent(), true)] {
            let lease = lease(origin, Duration::from_secs(60));
            let lost = pin!(lease.lost()).poll(&mut Context::from_waker(Waker::noop()));
            assert_eq!((lost.is_ready(), lease.is_valid()), (is_lost, !is_lost));
            assert_eq!((lease.loss().is_some(), lease.remaining().is_zero()), (is_lost, is_lost));
            #[cfg(feature = "blocking")]
            assert_eq!(lease.lost_within(Duration::from_millis(1)), is_lost);
        }
    }
}
