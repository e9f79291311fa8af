//! The state machine of a release that a caller waits for.

use super::{CallTimer, LossReason};
use crate::protocol::{Fault, FaultKind, OwnerReply, Value};
use crate::{ClientRetries, Instant, Patience, ReplyDeadline, TimeLimits};
use std::time::Duration;

const BACKOFF: Duration = Duration::from_millis(50);

/// How a release ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReleaseOutcome {
    /// The lock was held until the release.
    Released,
    /// The lock had been lost.
    Lost(LossReason),
    /// The server did not confirm the release. The watchdog retries until the lease ends.
    Unknown(Fault),
    /// The server refused the release.
    Denied(Fault),
}

impl ReleaseOutcome {
    /// Whether work that ended within the lease was protected by the lock, as far as is known.
    ///
    /// A release that fails or is executed late only delays the next waiter until the lease ends.
    pub fn work_is_valid(&self) -> bool {
        !matches!(self, Self::Lost(LossReason::TakenAway))
    }
}

/// The next action after a reply.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReleaseStep {
    /// The release has ended.
    Done(ReleaseOutcome),
    /// Retry at this instant.
    RetryAt(Instant),
}

/// One release.
#[derive(Debug)]
pub struct Release {
    deadline: Instant,
    /// When the caller stops waiting, the release is retried in the background.
    timer: CallTimer,
    client: ClientRetries,
    /// Why the lock was lost, if that happened before the release began.
    loss: Option<LossReason>,
    /// The fault of an earlier attempt that may have been executed, if there was one.
    may_have_run: Option<Fault>,
}

impl Release {
    /// Starts to release a lease that ends at `deadline`. `loss` is set if it is already lost.
    pub fn new(
        now: Instant,
        deadline: Instant,
        loss: Option<LossReason>,
        limits: TimeLimits,
        patience: Patience,
    ) -> Self {
        let mut timer = CallTimer::new(limits, now, now + limits.retry_window());
        timer.set_patience(patience);
        let client = ClientRetries::new(patience, now);
        Self { deadline, timer, client, loss, may_have_run: None }
    }

    /// Counts the holder's last record as an earlier attempt, if it has left a `doubt`.
    pub(crate) fn after_attempt(self, doubt: Option<Fault>) -> Self {
        Self { may_have_run: doubt, ..self }
    }

    /// The outcome once the server has released the lock.
    pub(crate) fn released(&self) -> ReleaseOutcome {
        self.loss.clone().map_or(ReleaseOutcome::Released, ReleaseOutcome::Lost)
    }

    /// The deadline of a request that is made at `now`.
    pub fn reply_deadline(&mut self, now: Instant) -> ReplyDeadline {
        self.timer.deadline(now)
    }

    /// Handles a reply.
    pub fn on_response(&mut self, now: Instant, reply: Result<Value, Fault>) -> ReleaseStep {
        let released = self.released();
        match reply.and_then(|value| OwnerReply::parse(&value)) {
            Ok(OwnerReply::Done) => ReleaseStep::Done(released),
            Ok(OwnerReply::NotOurs) => ReleaseStep::Done(match self.may_have_run.take() {
                // Within the lease, only the earlier attempt can have removed the lock.
                Some(_) if now < self.deadline => released,
                // After the deadline, the lock may also have expired.
                Some(fault) if self.loss.is_none() => ReleaseOutcome::Unknown(fault),
                _ => ReleaseOutcome::Lost(self.loss.take().unwrap_or_else(|| self.reason_now(now))),
            }),
            Err(fault) if fault.kind == FaultKind::WrongType => {
                ReleaseStep::Done(ReleaseOutcome::Lost(LossReason::TakenAway))
            }
            Err(fault) if !fault.may_pass() => ReleaseStep::Done(ReleaseOutcome::Denied(fault)),
            Err(fault) => {
                if fault.may_have_run() {
                    self.may_have_run = Some(fault.clone());
                }
                let again = now + BACKOFF;
                if self.timer.repeats_after(now, &fault) {
                    ReleaseStep::RetryAt(now)
                } else if self.timer.retries_after(now, &fault, &mut self.client, again) {
                    ReleaseStep::RetryAt(again)
                } else {
                    ReleaseStep::Done(ReleaseOutcome::Unknown(fault))
                }
            }
        }
    }

    /// The reason for a loss that a reply at `now` reveals.
    fn reason_now(&self, now: Instant) -> LossReason {
        match now < self.deadline {
            true => LossReason::TakenAway,
            false => {
                LossReason::Expired(Some(Fault::unknown("the reply to its release came too late")))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Instant = Instant(1_000_000_000);
    const DONE: Result<Value, Fault> = Ok(Value::Int(1));
    const NOT_OURS: Result<Value, Fault> = Ok(Value::Int(0));

    fn release() -> Release {
        release_of(NOW + Duration::from_secs(7), None, Patience::default())
    }

    fn release_of(deadline: Instant, loss: Option<LossReason>, patience: Patience) -> Release {
        Release::new(NOW, deadline, loss, TimeLimits::default(), patience)
    }

    #[test]
    fn late_retry_of_a_patient_release_gets_the_whole_reply_timeout() {
        let patience = Patience::new(Duration::from_secs(40), Duration::MAX, None);
        let mut release = release_of(Instant::NEVER, None, patience);
        release.reply_deadline(NOW);
        let late = NOW + Duration::from_secs(30);
        for _ in 0..2 {
            assert!(matches!(release.on_response(late, Err(reset())), ReleaseStep::RetryAt(_)));
        }
        let silent = late + crate::DEFAULT_REPLY_TIMEOUT;
        assert_eq!(release.reply_deadline(late).after(None), silent);
        let end = release.on_response(silent, Err(reset().timed_out()));
        assert!(matches!(end, ReleaseStep::Done(ReleaseOutcome::Unknown(_))), "{end:?}");
    }

    fn lost(reason: LossReason) -> ReleaseStep {
        ReleaseStep::Done(ReleaseOutcome::Lost(reason))
    }

    fn reset() -> Fault {
        Fault::unknown("connection reset")
    }

    #[test]
    fn retried_release_whose_reply_was_lost_is_a_release() {
        let mut release = release();
        assert!(matches!(release.on_response(NOW, Err(reset())), ReleaseStep::RetryAt(_)));
        assert_eq!(release.on_response(NOW, NOT_OURS), ReleaseStep::Done(ReleaseOutcome::Released));
    }

    #[test]
    fn release_of_a_foreign_lock_is_a_loss() {
        assert_eq!(release().on_response(NOW, NOT_OURS), lost(LossReason::TakenAway));
    }

    #[test]
    fn release_whose_reply_was_lost_is_unknown_after_the_lease() {
        let mut release = release();
        release.on_response(NOW, Err(reset()));
        let late = NOW + Duration::from_secs(8);
        assert_eq!(
            release.on_response(late, NOT_OURS),
            ReleaseStep::Done(ReleaseOutcome::Unknown(reset()))
        );
    }

    #[test]
    fn release_after_the_loss_says_lost_whatever_the_server_says() {
        for reply in [DONE, NOT_OURS] {
            let mut release = release_of(NOW, Some(LossReason::MaxHold), Patience::default());
            assert_eq!(release.on_response(NOW, reply), lost(LossReason::MaxHold));
        }
    }

    /// A slow server has not taken the lock away.
    #[test]
    fn release_that_outlives_the_lease_says_that_it_expired() {
        let ReleaseStep::Done(outcome) =
            release().on_response(NOW + Duration::from_secs(7), NOT_OURS)
        else {
            panic!("it is over");
        };
        assert!(
            matches!(outcome, ReleaseOutcome::Lost(LossReason::Expired(Some(_)))),
            "{outcome:?}"
        );
        assert!(outcome.work_is_valid());
    }

    #[test]
    fn work_counts_unless_the_lock_was_taken_away_within_the_lease() {
        for outcome in [
            ReleaseOutcome::Released,
            ReleaseOutcome::Unknown(reset()),
            ReleaseOutcome::Denied(reset()),
        ] {
            assert!(outcome.work_is_valid(), "{outcome:?}");
        }
        assert!(!ReleaseOutcome::Lost(LossReason::TakenAway).work_is_valid());
    }

    #[test]
    fn release_is_left_to_the_background_when_no_reply_comes() {
        let next = release().on_response(NOW + crate::DEFAULT_REPLY_TIMEOUT, Err(reset()));
        assert_eq!(next, ReleaseStep::Done(ReleaseOutcome::Unknown(reset())));
    }
}
