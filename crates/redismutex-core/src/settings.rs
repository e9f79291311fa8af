//! The settings of a mutex and their validation.

use crate::defaults::{
    DEFAULT_DELAY, DEFAULT_EXPIRY, DEFAULT_FENCE_RETENTION, DEFAULT_RENEWALS_PER_LEASE, LONGEST,
    SHORTEST_DELAY, SHORTEST_EXPIRY,
};
use crate::protocol::{Share, ShareSettings};
use crate::{InOutage, Patience, Wait};
use std::sync::Arc;
use std::time::Duration;

/// The time that a grant may take to reach its caller, who then begins to count `min_hold`.
const MIN_HOLD_MARGIN: Duration = Duration::from_secs(1);
/// Limits the label, because it is sent with every acquire and stored for each waiter.
const LONGEST_LABEL_BYTES: usize = 1024;

/// What `get_or_compute` does if the server is down, full or paused.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum OnUnavailable {
    /// Retry for the block time, and then fail.
    #[default]
    Fail,
    /// Compute without the lock. The callers in one process still share one computation.
    Compute,
}

/// How one mutex behaves.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    /// How long a call waits, and for what.
    pub wait: Wait,
    /// The poll interval without Pub/Sub. `None`: the default, or `block_time` if shorter.
    pub delay: Option<Duration>,
    /// How long a grant lasts on the server.
    pub expiry: Duration,
    /// The mutex's own expiry, for a front end whose calls replace `expiry`, and whose mutexes
    /// share connections. It takes the place of [`Deployment::expiry`](crate::Deployment::expiry).
    pub mutex_expiry: Option<Duration>,
    /// Whether leases are renewed while their guard lives.
    pub renew: bool,
    /// How often a lease is renewed within its length.
    pub renewals_per_lease: u32,
    /// Longest time that a lock is held in spite of renewal.
    pub max_hold: Option<Duration>,
    /// Shortest time that a lock is held after its caller got the guard, whenever it is released.
    pub min_hold: Duration,
    /// Describes the holder in inspections and logs.
    pub label: Arc<str>,
    /// Whether an acquisition takes only a share of the lock.
    pub share: ShareSettings,
    /// Whether a guard's release waits for the server's reply. [`external`](crate::external)
    /// drivers always wait.
    pub wait_for_release: bool,
    /// The behaviour of `get_or_compute` without its server.
    pub on_unavailable: OnUnavailable,
    /// Whether the caller has chosen the owner token, and so may use it again.
    pub may_reuse_token: bool,
    /// Whether the first waiter polls, for programs that release a lock with `DEL`.
    pub notices_del: bool,
    /// The retries and the timeout of the user's own client. An acquisition follows only its
    /// timeout, and only until the first reply.
    pub patience: Patience,
    /// The longest lease that a release hands to a waiter, so that a dead waiter does not cost a
    /// long `expiry`. A grant in reply to a request still lasts for `expiry`.
    pub handed_expiry: Option<Duration>,
    /// Whether a waiter is handed the whole `expiry` until its first recheck, in spite of
    /// `handed_expiry`. That saves an extension after a short wait. Only for a mutex with an
    /// `expiry` of up to a minute.
    pub hands_expiry_at_first: bool,
    /// How long the grant record outlives the lease, for [`external`](crate::external) drivers.
    pub fence_retention: Duration,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            wait: Wait::default(),
            delay: None,
            expiry: DEFAULT_EXPIRY,
            mutex_expiry: None,
            renew: true,
            renewals_per_lease: DEFAULT_RENEWALS_PER_LEASE,
            max_hold: None,
            min_hold: Duration::ZERO,
            label: "".into(),
            share: ShareSettings::default(),
            wait_for_release: true,
            on_unavailable: OnUnavailable::Fail,
            may_reuse_token: false,
            notices_del: false,
            patience: Patience::default(),
            handed_expiry: None,
            hands_expiry_at_first: false,
            fence_retention: DEFAULT_FENCE_RETENTION,
        }
    }
}

impl Settings {
    /// Checks each value, and that the values are consistent.
    ///
    /// The error message names the values and the remedy.
    pub fn check(&self) -> Result<(), String> {
        self.check_values()?;
        let Self { wait: Wait { block_time, .. }, delay, expiry, renew, .. } = self;
        if !self.wait.is_default() && !renew && expiry < block_time {
            return Err(format!(
                "expiry ({expiry:?}) is shorter than block_time ({block_time:?}) and renewal is off: raise the \
                 expiry, lower block_time, or turn renewal on"
            ));
        }
        let Some(delay) = delay else { return Ok(()) };
        if !block_time.is_zero() && delay > block_time {
            return Err(format!(
                "delay ({delay:?}) is longer than block_time ({block_time:?}): poll more often or wait longer"
            ));
        }
        Ok(())
    }

    /// Checks the values for one acquisition. Unlike [`check`](Self::check), this does not compare
    /// `delay` and `expiry` with `block_time`, because a caller may pass any remaining time there.
    ///
    /// The error message names the value and its limit.
    pub fn check_values(&self) -> Result<(), String> {
        check_range("block_time", self.wait.block_time, Duration::ZERO)?;
        check_range("expiry", self.expiry, SHORTEST_EXPIRY)?;
        if let Some(handed_expiry) = self.handed_expiry {
            check_range("expiry", handed_expiry, SHORTEST_EXPIRY)?;
        }
        if let Some(delay) = self.delay {
            check_range("delay", delay, SHORTEST_DELAY)?;
        }
        check_range("min_hold", self.min_hold, Duration::ZERO)?;
        self.share.share()?;
        if self.label.len() > LONGEST_LABEL_BYTES {
            let length = self.label.len();
            return Err(format!(
                "the label is {length} bytes long, more than {LONGEST_LABEL_BYTES}: shorten it"
            ));
        }
        let Some(max_hold) = self.max_hold else { return Ok(()) };
        check_range("max_hold", max_hold, SHORTEST_EXPIRY)?;
        if self.min_hold > max_hold {
            return Err(format!(
                "min_hold ({:?}) is longer than max_hold ({max_hold:?}): lower it, or raise max_hold",
                self.min_hold
            ));
        }
        if !self.renew && max_hold < self.expiry {
            return Err(format!(
                "max_hold ({max_hold:?}) is shorter than expiry ({:?}): without renewal set the expiry itself",
                self.expiry
            ));
        }
        Ok(())
    }

    /// Lets the caller's work go on without the lock.
    pub fn make_optional(&mut self) {
        self.wait.outage = InOutage::GiveUp;
        self.patience = Patience::new(Duration::ZERO, Duration::ZERO, Some(crate::outage::SILENCE));
    }

    /// These settings for a [single try](Wait::single_try).
    #[must_use]
    pub fn for_single_try(&self) -> Self {
        Self { wait: self.wait.single_try(), ..self.clone() }
    }

    /// The lease that an acquisition asks for. It covers `min_hold`, in case the holder is killed.
    pub fn first_lease(&self) -> Duration {
        self.covering_min_hold(self.expiry)
    }

    /// The lease in a waiter's queue entry. Never longer than [`first_lease`](Self::first_lease).
    pub fn handed_lease(&self) -> Duration {
        self.covering_min_hold(self.handed_expiry.map_or(self.expiry, |it| it.min(self.expiry)))
    }

    fn covering_min_hold(&self, lease: Duration) -> Duration {
        match self.min_hold.is_zero() {
            true => lease,
            false => lease.max(self.min_hold + MIN_HOLD_MARGIN),
        }
    }

    /// The effective poll interval without Pub/Sub.
    pub fn delay(&self) -> Duration {
        self.delay.unwrap_or(DEFAULT_DELAY).min(self.wait.block_time).max(SHORTEST_DELAY)
    }
}

/// Checks that a quorum can grant `share`, which is `None` for a mutex.
///
/// # Errors
/// A message that names the reason and the remedy.
pub fn check_in_quorum(share: Option<Share>) -> Result<(), String> {
    let why = "a quorum has no semaphores or read locks: different majorities could admit more \
               holders than the limit, and without a queue readers would starve writers. Use one \
               server, Sentinel or a cluster, or one numbered mutex for each permit";
    if share.is_some() { Err(why.into()) } else { Ok(()) }
}

/// Checks that the duration setting `name` is between `shortest` and [`LONGEST`].
///
/// # Errors
/// A message that names the value and its limit.
pub fn check_range(name: &str, value: Duration, shortest: Duration) -> Result<(), String> {
    if value < shortest {
        return Err(format!("{name} ({value:?}) is shorter than {shortest:?}"));
    }
    if value > LONGEST {
        return Err(format!("{name} ({value:?}) is longer than {LONGEST:?}"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with(change: impl FnOnce(&mut Settings)) -> Result<(), String> {
        let mut settings =
            Settings { wait: Wait::at_most(crate::DEFAULT_BLOCK_TIME), ..Settings::default() };
        change(&mut settings);
        settings.check()
    }

    #[test]
    fn defaults_are_those_of_the_seed_and_agree() {
        let settings = Settings::default();
        let in_ms = [settings.wait.block_time, settings.delay(), settings.expiry];
        assert_eq!(in_ms.map(|it| it.as_millis()), [5000, 500, 7000]);
        assert_eq!(with(|_| {}), Ok(()));
    }

    #[test]
    fn delay_may_equal_block_time_but_not_exceed_it() {
        assert_eq!(with(|s| s.delay = Some(s.wait.block_time)), Ok(()));
        let longer = |s: &mut Settings| s.delay = Some(s.wait.block_time + SHORTEST_DELAY);
        let sentence = with(longer).unwrap_err();
        assert!(sentence.contains("5.001s") && sentence.contains("block_time"), "{sentence}");
    }

    #[test]
    fn remaining_budget_of_any_size_is_a_block_time() {
        for delay in [None, Some(Duration::from_millis(500))] {
            for block_time in [Duration::from_micros(999), Duration::from_millis(100)] {
                let brief = Settings {
                    wait: Wait { block_time, ..Wait::default() },
                    delay,
                    ..Settings::default()
                };
                assert_eq!(brief.check_values(), Ok(()));
                assert_eq!(brief.delay(), block_time.max(SHORTEST_DELAY));
            }
        }
    }

    #[test]
    fn expiry_below_block_time_is_refused_only_without_renewal() {
        assert_eq!(with(|s| s.expiry = Duration::from_secs(3)), Ok(()));
        assert!(with(|s| (s.expiry, s.renew) = (Duration::from_secs(3), false)).is_err());
        assert_eq!(with(|s| (s.expiry, s.renew) = (s.wait.block_time, false)), Ok(()));
    }

    #[test]
    fn expiry_is_not_compared_with_a_block_time_that_nobody_set() {
        let settings =
            Settings { expiry: Duration::from_secs(1), renew: false, ..Settings::default() };
        assert_eq!(settings.check(), Ok(()));
    }

    #[test]
    fn one_acquisition_may_wait_for_longer_than_its_lease() {
        let settings = Settings {
            wait: Wait::at_most(crate::DEFAULT_BLOCK_TIME),
            renew: false,
            ..Settings::default()
        };
        let settings = Settings { expiry: Duration::from_secs(3), ..settings };
        assert_eq!(settings.check_values(), Ok(()));
    }

    #[test]
    fn zero_sub_millisecond_and_absurd_durations_are_refused() {
        assert!(with(|s| s.expiry = Duration::ZERO).is_err());
        assert!(with(|s| s.expiry = Duration::from_micros(900)).is_err());
        assert!(with(|s| s.expiry = Duration::MAX).is_err());
        assert!(with(|s| s.delay = Some(Duration::ZERO)).is_err());
        assert!(with(|s| s.wait.block_time = Duration::MAX).is_err());
        assert_eq!(with(|s| s.wait.block_time = Duration::ZERO), Ok(()), "tries once");
    }

    #[test]
    fn label_beyond_its_limit_is_refused_with_both_lengths() {
        let sentence = with(|s| s.label = "x".repeat(2000).into()).unwrap_err();
        assert!(sentence.contains("2000") && sentence.contains("1024"), "{sentence}");
    }
}
