//! Ends a lease by its loss or its release, and wakes those who wait for that.

use super::Lease;
use crate::Instant;
use crate::engine::event::EventKind;
use crate::machine::{LeaseState, LossReason, Phase};
use crate::operation::EarlyRelease;
use crate::sync::{lock, may_wake, wake};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

/// The ends of a lease that a listener waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ending {
    /// Only a loss.
    Loss,
    /// A loss, a release or a leak.
    Any,
}

impl Ending {
    fn includes(self, phase: &Phase) -> bool {
        match phase {
            Phase::Held => false,
            Phase::Ended => self == Self::Any,
            Phase::Lost(_) => true,
        }
    }
}

pub(super) struct Listener {
    /// The id of a [`Lost`]. A listener without one takes any wake-up for the end.
    id: Option<u64>,
    ending: Ending,
    waker: Waker,
}

impl Lease {
    /// Applies `change`, and wakes the listeners that it concerns. Also returns a new loss.
    pub(super) fn change<T>(
        &self,
        change: impl FnOnce(&mut LeaseState) -> T,
    ) -> (T, Option<LossReason>) {
        may_wake();
        let mut state = lock(&self.state);
        let was_held = *state.lease.phase() == Phase::Held;
        let deadline = state.lease.deadline();
        let value = change(&mut state.lease);
        let phase = state.lease.phase().clone();
        state.lease.assert_invariants();
        debug_assert!(was_held || phase != Phase::Held, "a lease that is over stays over");
        debug_assert!(was_held || state.lease.deadline() <= deadline, "only a held lease grows");
        debug_assert!(was_held || state.listeners.is_empty(), "its end has woken the listeners");
        if phase == Phase::Held {
            if state.lease.deadline() < deadline {
                let futures = state.listeners.iter().filter(|it| it.id.is_some());
                let wakers: Vec<_> = futures.map(|it| it.waker.clone()).collect();
                drop(state);
                wakers.into_iter().for_each(wake);
            }
            return (value, None);
        }
        let listeners = std::mem::take(&mut state.listeners);
        drop(state);
        listeners.into_iter().filter(|it| it.ending.includes(&phase)).for_each(|it| wake(it.waker));
        let new_loss = match phase {
            Phase::Lost(reason) if was_held => Some(reason),
            _ => None,
        };
        if let Some(reason) = &new_loss {
            self.notify(&EventKind::Lost { reason: reason.clone(), fence: self.fence });
        }
        (value, new_loss)
    }

    /// Marks the lock as lost if its deadline has passed. Returns the reason unless it was already
    /// lost or released.
    ///
    /// # Errors
    /// The new deadline, if a renewal has moved it.
    pub fn expire(&self, now: Instant) -> Result<Option<LossReason>, Instant> {
        let (is_early, new_loss) = self.change(|lease| {
            let is_early = *lease.phase() == Phase::Held && now < lease.deadline();
            lease.expire(now);
            is_early.then(|| lease.deadline())
        });
        is_early.map_or(Ok(new_loss), Err)
    }

    /// Marks the lock as lost because a majority lacks it. Returns the event of a new loss.
    pub(crate) fn take_away(&self, now: Instant) -> Option<EventKind> {
        let (_, loss) = self.change(|lease| lease.expire(now) || lease.lose(LossReason::TakenAway));
        loss.map(|reason| EventKind::Lost { reason, fence: self.fence })
    }

    /// Ends the lease, which is lost instead if its deadline has passed. Returns such a new loss.
    pub fn end_at(&self, now: Instant) -> Option<LossReason> {
        let end = |lease: &mut LeaseState| {
            lease.expire(now);
            lease.end();
        };
        self.change(end).1
    }

    /// See [`LeaseState::end`].
    pub fn end(&self) {
        self.change(LeaseState::end);
    }

    /// Lets the holder's next record release the lock too. The holder must then release as usual,
    /// which sends nothing if the record has done it. Returns `None`, and changes nothing, if the
    /// lease is over or `min_hold` keeps the key.
    ///
    /// The lease is no longer valid and has reached [`Ending::Any`], but it is renewed for as long
    /// as the record is retried.
    pub fn begin_release(&self, now: Instant) -> Option<Arc<EarlyRelease>> {
        if !self.is_running(now) || now < self.kept_until() {
            return None;
        }
        may_wake();
        let release = self.early_release.get_or_init(Arc::default).clone();
        let mut state = lock(&self.state);
        let ended: Vec<_> = state.listeners.extract_if(.., |it| it.ending == Ending::Any).collect();
        drop(state);
        ended.into_iter().for_each(|it| wake(it.waker));
        Some(release)
    }

    /// Whether `ending` has come. Call this under the lease's mutex, or a wake-up could be missed.
    fn has_reached(&self, ending: Ending, phase: &Phase) -> bool {
        ending.includes(phase) || (ending == Ending::Any && self.early_release().is_some())
    }

    /// Wakes `waker` at `ending`, for callers that cannot poll a [`Lost`].
    pub fn wake_at(&self, ending: Ending, waker: Waker) {
        let mut state = lock(&self.state);
        if self.has_reached(ending, state.lease.phase()) {
            drop(state);
            wake(waker);
        } else if *state.lease.phase() == Phase::Held {
            state.listeners.push(Listener { id: None, ending, waker });
        }
    }
}

/// Completes at an [`Ending`] of a lease. Its task is also woken when the deadline moves closer, so
/// the task may rely on a deadline that it has read after a poll.
pub struct Lost {
    lease: Arc<Lease>,
    ending: Ending,
    id: Option<u64>,
}

impl Lost {
    /// Waits for the loss of `lease`, and so for ever after a release or a leak.
    pub fn of(lease: &Arc<Lease>) -> Self {
        Self::at(Ending::Loss, lease)
    }

    /// Waits for `ending` of `lease`.
    pub fn at(ending: Ending, lease: &Arc<Lease>) -> Self {
        Self { lease: lease.clone(), ending, id: None }
    }

    /// The lease that is watched.
    pub fn lease(&self) -> &Lease {
        &self.lease
    }
}

impl Future for Lost {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let lease = self.lease.clone();
        let mut state = lock(&lease.state);
        match state.lease.phase() {
            phase if lease.has_reached(self.ending, phase) => return Poll::Ready(()),
            Phase::Held => {}
            _ => return Poll::Pending,
        }
        if let Some(it) = state.listeners.iter_mut().find(|it| it.id.is_some() && it.id == self.id)
        {
            if !it.waker.will_wake(cx.waker()) {
                let former = std::mem::replace(&mut it.waker, cx.waker().clone());
                drop(state);
                drop(former);
            }
        } else {
            state.last_id += 1;
            self.id = Some(state.last_id);
            let waker = cx.waker().clone();
            state.listeners.push(Listener { id: self.id, ending: self.ending, waker });
        }
        Poll::Pending
    }
}

impl Drop for Lost {
    fn drop(&mut self) {
        let Some(mine) = self.id else { return };
        let mut state = lock(&self.lease.state);
        let at = state.listeners.iter().position(|it| it.id == Some(mine));
        let listener = at.map(|at| state.listeners.swap_remove(at));
        drop(state);
        drop(listener);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::LockKeys;
    use std::time::Duration;

    const START: Instant = Instant(1_000_000_000);
    const SECOND: Duration = Duration::from_secs(1);

    fn lease() -> Arc<Lease> {
        let keys = LockKeys::of(b"key").unwrap().into();
        let state = LeaseState::new(START + SECOND, SECOND, None);
        Arc::new(Lease::new(keys, "token".into(), "".into(), None, state))
    }

    fn poll(lost: &mut Lost) -> Poll<()> {
        Pin::new(lost).poll(&mut Context::from_waker(Waker::noop()))
    }

    #[test]
    fn lost_completes_at_the_deadline_and_stays_so() {
        let lease = lease();
        let mut lost = Lost::of(&lease);
        assert!(poll(&mut lost).is_pending());
        assert_eq!(lease.expire(START), Err(START + SECOND));
        assert_eq!(lease.expire(START + SECOND), Ok(Some(LossReason::Expired(None))));
        assert_eq!(lease.expire(START + SECOND), Ok(None), "told once");
        assert!(poll(&mut lost).is_ready() && poll(&mut Lost::of(&lease)).is_ready());
    }

    #[test]
    fn lost_never_completes_after_a_release() {
        let lease = lease();
        let mut lost = Lost::of(&lease);
        assert!(poll(&mut lost).is_pending());
        lease.end();
        assert_eq!(lease.expire(START + SECOND), Ok(None));
        assert!(poll(&mut lost).is_pending());
    }

    #[test]
    fn extend_says_whether_it_has_shortened_the_lease() {
        let lease = lease();
        let shortens = |expiry| lease.extend(START, expiry).unwrap().has_shortened;
        assert!(!shortens(2 * SECOND));
        assert!(shortens(SECOND / 2));
        assert!(!shortens(SECOND / 2));
    }

    #[test]
    fn dropped_lost_future_leaves_no_waker_behind() {
        let lease = lease();
        for _ in 0..10 {
            let mut lost = Lost::of(&lease);
            assert!(poll(&mut lost).is_pending() && poll(&mut lost).is_pending());
            assert_eq!(lock(&lease.state).listeners.len(), 1);
        }
        assert!(lock(&lease.state).listeners.is_empty());
    }
}
