//! The error types, grouped by what the caller can do about them.

use crate::inspect::at;
use crate::sys::label::names_this_process;
use crate::{Inspection, Key};
use redismutex_core::engine::AcquireError;
use redismutex_core::external::{self, Operation};
use redismutex_core::machine::{LossReason, ReleaseOutcome};
use redismutex_core::protocol::{Fault, FaultKind, Share, flight};
use redismutex_core::text::{printable, rounded};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

const WAIT_LONGER: &str = "; hint: it is slow or keeps failing; raise block_time to wait longer";

/// Why a lock could not be acquired, kept or released.
///
/// [`BlockTimeExceeded`](Self::BlockTimeExceeded) means that another client holds the lock,
/// [`Unavailable`](Self::Unavailable) that trying again later may help, and [`Lost`](Self::Lost)
/// that the work must stop. The other errors need a change of settings, permissions or code.
///
/// ```no_run
/// # async fn run(mutex: redismutex::RedisMutex) -> Result<(), redismutex::Error> {
/// match mutex.acquire("nightly").await {
///     Ok(guard) => guard.release().await?,
///     Err(redismutex::Error::BlockTimeExceeded { waited, .. }) => println!("busy for {waited:?}"),
///     Err(error) => return Err(error),
/// }
/// # Ok(())
/// # }
/// ```
#[derive(thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The lock stayed busy for all of `block_time`. Try later, or wait longer. The message tells
    /// one long hold from a long queue, if the server knows when it last granted the lock.
    ///
    /// The holder is read just after the wait. Its fields are `None` if it has gone by then, or if
    /// the server does not answer.
    #[error(
        "{key:?} {}{}{}",
        self.describe_wait("someone else")
            .unwrap_or_else(|| format!("was still busy after a wait of {}", rounded(*waited))),
        self.describe_holder(),
        if *is_computing { WAIT_LONGER } else { "" }
    )]
    #[non_exhaustive]
    BlockTimeExceeded {
        /// The lock's key.
        key: Key,
        /// How long the acquisition waited.
        waited: Duration,
        /// The holder's label, if it has one. Of several shares, that of the oldest.
        holder: Option<String>,
        /// How long the holder has had the lock; `None` if it uses another library.
        held_for: Option<Duration>,
        /// How many other clients wait for the lock.
        waiting: Option<u64>,
        /// Whether `get_or_compute` waited for other callers' computations, and not for another
        /// holder of the lock.
        is_computing: bool,
        /// With `min_hold`, the time until enough permits are free, at most `min_hold`; otherwise
        /// `None`. A holder that is still working, or another caller, may make the wait longer.
        free_in: Option<Duration>,
        /// The age of the lock's latest grant, if that is known. A `Duration` would make the error
        /// large enough for clippy's `result_large_err` in the caller's code.
        #[doc(hidden)]
        grant_age_ms: Option<u32>,
        /// Whether the lock's key has no expiry.
        #[doc(hidden)]
        never_expires: bool,
        /// Whether a guard of this process holds the lease of `holder`.
        #[doc(hidden)]
        is_held_here: bool,
        /// Whether the caller has asked for more permits than are free.
        #[doc(hidden)]
        lacks_permits: bool,
        /// Whether the caller has asked for permits, and none is free.
        #[doc(hidden)]
        is_full: bool,
    },

    /// The lease expired or the key was removed. Work done since then was not protected.
    #[error("lost a lock: {key:?} is no longer ours, and work under it is not protected: {why}")]
    #[non_exhaustive]
    Lost {
        /// The lock's key.
        key: Key,
        /// Why the lock was lost.
        loss: Loss,
        /// The words for `loss`, which also say whether renewal was off.
        #[doc(hidden)]
        why: String,
    },

    /// The server could not be reached or did not execute the request. Says nothing about whether
    /// the lock is held.
    #[error("{}{}{cause}", prefix(key), operation.prefix())]
    #[non_exhaustive]
    Unavailable {
        /// The lock's key, if the error concerns one lock.
        key: Option<Key>,
        /// The underlying error of the server or the operating system.
        cause: Cause,
        /// The operation that has failed.
        #[doc(hidden)]
        operation: Operation,
    },

    /// The server refuses this user or this key; trying again does not help.
    #[error("{}{}{cause}", prefix(key), operation.prefix())]
    #[non_exhaustive]
    Denied {
        /// The lock's key, if the error concerns one lock.
        key: Option<Key>,
        /// The server's error, with a remedy.
        cause: Cause,
        /// The operation that has failed.
        #[doc(hidden)]
        operation: Operation,
    },

    /// The mutex was made before a fork, and this is the child. Connect again here.
    #[error("this RedisMutex was made before a fork and this is the child: connect again here")]
    Forked,

    /// The caller gave up waiting. The request may have been executed; if it took a lock, the lock
    /// is released in the background.
    #[error("the wait was interrupted")]
    Interrupted,

    /// Settings, the URL or the key are invalid.
    #[error("{}{}", prefix(key), printable(message, usize::MAX))]
    #[non_exhaustive]
    Config {
        /// The lock's key, if the error concerns one lock.
        key: Option<Key>,
        /// The problem and its remedy.
        message: String,
    },
}

// As derived, but without `source`, which would print the cause twice when `main` returns an error.
impl fmt::Debug for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        macro_rules! show {
            ($($variant:ident { $($field:ident),* })*) => {
                match self {
                    $(Self::$variant { $($field,)* .. } => {
                        f.debug_struct(stringify!($variant))
                            $(.field(stringify!($field), $field))*
                            .finish()
                    })*
                }
            };
        }
        show! {
            BlockTimeExceeded { key, waited, holder, held_for, waiting, is_computing, free_in }
            Lost { key, loss }
            Unavailable { key, cause }
            Denied { key, cause }
            Forked {}
            Interrupted {}
            Config { key, message }
        }
    }
}

/// The underlying error of the server or the operating system.
///
/// ```
/// use redismutex::Error;
///
/// let error = Error::of_reply("import", "OOM command not allowed when used memory > 'maxmemory'");
/// if let Error::Unavailable { cause, .. } = &error {
///     assert_eq!(cause.code(), Some("OOM"));
/// }
/// ```
// The `Arc` keeps `Error` below the limit of `clippy::result_large_err`.
#[derive(Clone)]
pub struct Cause(Arc<Fault>);

impl Cause {
    pub(crate) fn new(fault: Fault) -> Self {
        Self(Arc::new(fault))
    }

    /// The first word of the server's error, such as `OOM`; `None` if no server answered.
    pub fn code(&self) -> Option<&str> {
        Some(&*self.0.code).filter(|code| !code.is_empty())
    }

    /// As [`Error::retry_after`].
    pub fn retry_after(&self) -> Option<Duration> {
        self.0.pause_left()
    }

    /// Whether the request was written and no reply came, so that it may have been executed.
    pub fn is_timeout(&self) -> bool {
        self.0.kind == FaultKind::Unknown
    }

    /// For the Python package.
    #[doc(hidden)]
    pub fn fault(&self) -> &Fault {
        &self.0
    }
}

impl fmt::Display for Cause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl fmt::Debug for Cause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Cause").field(&self.to_string()).finish()
    }
}

impl std::error::Error for Cause {}

/// Why a lock was lost.
///
/// ```
/// use redismutex::{Error, Loss};
///
/// let error = Error::of_loss("import", Loss::MaxHold);
/// assert!(matches!(error, Error::Lost { loss: Loss::MaxHold, .. }));
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Loss {
    /// No renewal succeeded before the lease ended. Holds the error of the last attempt, if there
    /// was one.
    Expired(Option<String>),
    /// The key was deleted, or another client holds it.
    TakenAway,
    /// The lock was held for `max_hold`.
    MaxHold,
}

impl Loss {
    pub(crate) fn of(reason: LossReason) -> Self {
        match reason {
            LossReason::Expired(fault) => Self::Expired(fault.map(|fault| fault.message)),
            LossReason::RenewalOff | LossReason::Unconfirmed(_) => Self::Expired(None),
            LossReason::MaxHold => Self::MaxHold,
            _ => Self::TakenAway,
        }
    }
}

impl fmt::Display for Loss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Expired(None) => f.write_str(
                "its lease ended because renewal was off, or the process was stalled for longer \
                 than expiry or longest_lease; hint: if renew is off, turn it on or raise expiry",
            ),
            Self::Expired(Some(fault)) => LossReason::Expired(Some(Fault::unknown(fault))).fmt(f),
            Self::TakenAway => LossReason::TakenAway.fmt(f),
            Self::MaxHold => LossReason::MaxHold.fmt(f),
        }
    }
}

fn prefix(key: &Option<Key>) -> String {
    key.as_ref().map(|key| format!("{key:?}: ")).unwrap_or_default()
}

impl From<external::Error> for Error {
    fn from(error: external::Error) -> Self {
        match error {
            external::Error::Busy { key, waited } => Self::of_busy(key.as_bytes(), waited),
            external::Error::Lost { key, reason } => Self::lost(&key, reason),
            external::Error::Fault { key, fault, operation } => {
                Self::of_fault(Some(&key), fault).during(operation)
            }
            external::Error::Invalid { message } => Self::config(message),
        }
    }
}

impl Error {
    /// The key of the lock that the error is about.
    pub fn key(&self) -> Option<&Key> {
        match self {
            Self::BlockTimeExceeded { key, .. } | Self::Lost { key, .. } => Some(key),
            Self::Unavailable { key, .. } | Self::Denied { key, .. } | Self::Config { key, .. } => {
                key.as_ref()
            }
            Self::Forked | Self::Interrupted => None,
        }
    }

    /// The rest of the failover pause, if that is why the lock was not granted. `None` for an
    /// outage and for every other error.
    ///
    /// The pause ends sooner if the failover is proved lossless, or if an operator ends it. For a
    /// quorum, this is the time until a majority of the servers can vote.
    ///
    /// ```no_run
    /// # async fn run(mutex: redismutex::RedisMutex) {
    /// if let Err(error) = mutex.acquire("import").await
    ///     && let Some(left) = error.retry_after()
    /// {
    ///     println!("the server grants new locks again in {left:?}");
    /// }
    /// # }
    /// ```
    pub fn retry_after(&self) -> Option<Duration> {
        match self {
            Self::Unavailable { cause, .. } => cause.retry_after(),
            _ => None,
        }
    }

    /// Creates [`Error::BlockTimeExceeded`]. Like [`of_loss`](Self::of_loss) and
    /// [`of_reply`](Self::of_reply), this is for testing code that handles errors.
    ///
    /// ```
    /// use redismutex::Error;
    /// use std::time::Duration;
    ///
    /// let error = Error::of_busy("import", Duration::from_secs(5));
    /// assert!(matches!(error, Error::BlockTimeExceeded { .. }));
    /// ```
    pub fn of_busy(key: impl AsRef<[u8]>, waited: Duration) -> Self {
        Self::of_timeout(Key::new(key.as_ref()), waited, false)
    }

    pub(crate) fn of_computation(key: &Key, waited: Duration) -> Self {
        Self::of_timeout(key.clone(), waited, true)
    }

    fn of_timeout(key: Key, waited: Duration, is_computing: bool) -> Self {
        Self::BlockTimeExceeded {
            key,
            waited,
            holder: None,
            held_for: None,
            waiting: None,
            is_computing,
            free_in: None,
            grant_age_ms: None,
            never_expires: false,
            is_held_here: false,
            lacks_permits: false,
            is_full: false,
        }
    }

    /// Fills in `free_in` of [`Error::BlockTimeExceeded`] for the share of the caller's owner
    /// `token`. Public for the Python package.
    #[doc(hidden)]
    #[must_use]
    pub fn with_free_in(
        mut self,
        lock: Option<&Inspection>,
        token: &str,
        min_hold: Duration,
    ) -> Self {
        if let Self::BlockTimeExceeded { free_in, .. } = &mut self
            && !min_hold.is_zero()
        {
            // The lease of a holder that still works outlasts `min_hold`, but its release cuts it.
            let left = lock.and_then(|lock| lock.free_in(Share::of_token(token)));
            *free_in = left.map(|left| left.min(min_hold));
        }
        self
    }

    /// Fills in the holder of [`Error::BlockTimeExceeded`]. The caller's own owner `token` is
    /// not counted, since its release may come after the inspection. `holds` tells whether this
    /// process holds the lock under an owner token. Public for the Python package.
    #[doc(hidden)]
    #[must_use]
    pub fn with_holder(
        mut self,
        lock: Option<Inspection>,
        token: &str,
        holds: impl FnOnce(&str) -> bool,
    ) -> Self {
        let Self::BlockTimeExceeded {
            holder,
            held_for,
            waiting,
            is_computing,
            grant_age_ms,
            never_expires,
            is_held_here,
            lacks_permits,
            is_full,
            ..
        } = &mut self
        else {
            return self;
        };
        let current = lock.as_ref().and_then(|lock| lock.holder.as_ref());
        *is_computing =
            flight::is_token(token) && current.is_none_or(|holder| flight::is_token(&holder.value));
        if let Some(lock) = lock
            && let Some(whole) = lock.holder.filter(|holder| holder.value != token)
        {
            if let (Some(wanted), Some(shares)) = (Share::of_token(token), &lock.shares) {
                let missing = shares.missing_permits(wanted);
                *lacks_permits = missing > 0;
                *is_full = missing >= wanted.permits.into();
            }
            let shares = lock.shares.iter().flat_map(|shares| &shares.holders);
            let oldest = shares.min_by_key(|share| (share.since.is_none(), share.since));
            let named = oldest.unwrap_or(&whole);
            holder.clone_from(&named.label);
            // The label rules out most other processes, which saves the search for the lease.
            *is_held_here =
                holder.as_deref().is_some_and(names_this_process) && holds(&named.value);
            *held_for =
                whole.since.map(|it| lock.server_time.duration_since(it).unwrap_or_default());
            // A fence is the server's time of the grant in µs; among shares, that of the latest.
            let age = whole.fence.and_then(|it| lock.server_time.duration_since(at(it.0)).ok());
            *grant_age_ms = age.map(|it| it.as_micros().div_ceil(1000).try_into().unwrap_or(!0));
            *never_expires = whole.remaining.is_none();
            let is_queued = lock.waiters.iter().any(|waiter| waiter.value == token);
            *waiting = Some(lock.waiting - u64::from(is_queued));
        }
        self
    }

    /// Why a wait timed out, as a predicate of the lock; `None` if that is unknown. `holder` is the
    /// sentence's word for the holder. Public for the command line.
    #[doc(hidden)]
    pub fn describe_wait(&self, holder: &str) -> Option<String> {
        let Self::BlockTimeExceeded { waited, is_computing, grant_age_ms, .. } = self else {
            return None;
        };
        let wait = format!("wait of {}", rounded(*waited));
        if *is_computing {
            return Some(format!("has no result: a computation was running for the whole {wait}"));
        }
        Some(match Duration::from_millis((*grant_age_ms)?.into()) {
            age if age >= *waited => format!("was held by {holder} for the whole {wait}"),
            age if age >= *waited / 2 => format!("was held by {holder} for most of the {wait}"),
            _ => {
                format!("changed hands during the {wait}, but the queue did not reach this caller")
            }
        })
    }

    /// The message for a caller that did not wait. Public for the Python package.
    #[doc(hidden)]
    pub fn describe_without_wait(&self) -> String {
        let Self::BlockTimeExceeded { key, is_computing: false, .. } = self else {
            return self.to_string();
        };
        format!("{key:?} is held by someone else{}", self.describe_holder())
    }

    /// The end of the message of a busy lock. Empty if the holder is unknown.
    fn describe_holder(&self) -> String {
        let Self::BlockTimeExceeded {
            holder,
            held_for,
            waiting: Some(waiting),
            never_expires,
            is_held_here,
            lacks_permits,
            is_full,
            ..
        } = self
        else {
            return String::new();
        };
        let (permits, held) = match (is_full, lacks_permits) {
            (true, _) => ("all permits are taken; ", "a permit"),
            (false, true) => ("too few permits are free; ", "a permit"),
            (false, false) => ("", "it"),
        };
        let holder = match (holder, held_for.map(rounded)) {
            (Some(label), Some(time)) if *is_held_here => format!(
                "{label:?} has held {held} for {time}. That is this process: look for a nested \
                 call, or another thread or task"
            ),
            (Some(label), Some(time)) => format!("{label:?} has held {held} for {time}"),
            (None, Some(time)) => format!("a client without a label has held {held} for {time}"),
            _ if *never_expires => {
                "the key was not granted by redismutex and has no expiry".to_owned()
            }
            // The key may still be ours, because a grant without scripts leaves no record either.
            _ => "redismutex has no record of its holder, which is probably another program"
                .to_owned(),
        };
        match waiting {
            // Without scripts there is no queue, so a count of 0 does not prove that nobody waits.
            0 => format!(": {permits}{holder}"),
            _ => format!(": {permits}{holder}; {waiting} more waiting"),
        }
    }

    /// Creates [`Error::Lost`].
    pub fn of_loss(key: impl AsRef<[u8]>, loss: Loss) -> Self {
        Self::Lost { key: Key::new(key.as_ref()), why: loss.to_string(), loss }
    }

    /// Creates the error for a server's error reply, such as `READONLY You can't write`.
    pub fn of_reply(key: impl AsRef<[u8]>, reply: &str) -> Self {
        Self::of_fault(Some(&Key::new(key.as_ref())), Fault::of_server(reply))
    }

    pub(crate) fn config(message: impl Into<String>) -> Self {
        Self::Config { key: None, message: message.into() }
    }

    pub(crate) fn lost(key: &Key, reason: Option<LossReason>) -> Self {
        let reason = reason.unwrap_or(LossReason::TakenAway);
        Self::Lost { key: key.clone(), why: reason.to_string(), loss: Loss::of(reason) }
    }

    pub(crate) fn of_fault(key: Option<&Key>, fault: Fault) -> Self {
        let key = key.cloned();
        let operation = Operation::Other;
        match fault.kind {
            FaultKind::Misconfigured => Self::Config { key, message: fault.message },
            FaultKind::WrongType => Self::Config {
                key,
                message:
                    "the key, or one of redismutex's own keys for it, holds something that is \
                          not a lock; hint: choose another key or a prefix"
                        .into(),
            },
            FaultKind::Denied | FaultKind::Nonsense | FaultKind::NoScript => {
                Self::Denied { key, cause: Cause::new(fault), operation }
            }
            FaultKind::NotSent | FaultKind::Unknown | FaultKind::Refusing => {
                Self::Unavailable { key, cause: Cause::new(fault), operation }
            }
        }
    }

    /// Names the operation in the message of a fault.
    pub(crate) fn during(mut self, failed: Operation) -> Self {
        if let Self::Unavailable { operation, .. } | Self::Denied { operation, .. } = &mut self {
            *operation = failed;
        }
        self
    }

    pub(crate) fn of_acquire(key: &Key, failure: AcquireError) -> Self {
        match failure {
            AcquireError::Busy { waited } => Self::of_busy(key.as_bytes(), waited),
            AcquireError::Fault(fault) => {
                Self::of_fault(Some(key), fault.of_acquisition()).during(Operation::Acquire)
            }
        }
    }

    pub(crate) fn of_release(key: &Key, outcome: ReleaseOutcome) -> Result<(), Self> {
        match outcome {
            ReleaseOutcome::Released => Ok(()),
            ReleaseOutcome::Lost(reason) => Err(Self::lost(key, Some(reason))),
            ReleaseOutcome::Unknown(fault) | ReleaseOutcome::Denied(fault) => {
                Err(Self::of_fault(Some(key), fault).during(Operation::Release))
            }
        }
    }
}

#[cfg(test)]
mod tests;
