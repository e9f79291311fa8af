//! The FIFO queues of this process for the locks of a quorum.
//!
//! The servers of a quorum keep no queue. Only the first local waiter reacts to a release, so the
//! load does not grow with the number of waiters in a process.

use crate::engine::reply::Reply;
use crate::machine::WaiterId;
use crate::protocol::Key;
use crate::sync::{Mutex, lock, replace_waker, wake};
use crate::{ConnectionId, Instant};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

/// At first, waiters spread their requests over this time after a release.
pub(crate) const FIRST_SLEEP_AFTER_RELEASE: Duration = Duration::from_millis(10);

/// A notification for the first waiter of a lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReleaseNotice {
    /// The lock was released, or a release may have been missed.
    MayBeFree,
    /// Another waiter has acquired the lock.
    Taken,
}

#[derive(Default)]
struct WaiterState {
    notice: Option<ReleaseNotice>,
    /// The connection that delivers the notices.
    source: Option<ConnectionId>,
    waker: Option<Waker>,
}

/// When this process last released a lock, and the messages that announced it.
pub(crate) struct LastRelease {
    pub(crate) at: Instant,
    pub(crate) publishes: Vec<PendingPublish>,
}

/// A release announced on one server. Its reply shows whether other processes are subscribed.
pub(crate) struct PendingPublish {
    /// Whether this process is among the subscribers.
    pub(crate) is_subscribed: bool,
    /// The reply to PUBLISH: the number of subscribers.
    pub(crate) reply: Reply,
}

impl LastRelease {
    /// Whether notified waiters may still be about to send their request.
    pub(crate) fn is_recent(&self, now: Instant) -> bool {
        now < self.at + FIRST_SLEEP_AFTER_RELEASE
    }
}

/// The waiters of this process for each lock of a quorum, in order of arrival.
#[derive(Default)]
pub(crate) struct LocalQueues {
    positions: Mutex<BTreeMap<(Key, WaiterId), WaiterState>>,
    releases: Mutex<BTreeMap<Key, LastRelease>>,
}

impl LocalQueues {
    /// Joins the queue of a lock. `id` must be greater than the ids in the queue.
    pub(crate) fn join(self: &Arc<Self>, key: &Key, id: WaiterId) -> LocalWaiter {
        let replaced = lock(&self.positions).insert((key.clone(), id), WaiterState::default());
        debug_assert!(replaced.is_none(), "a waiter has one position");
        LocalWaiter { queues: self.clone(), position: (key.clone(), id), has_lock: false }
    }

    pub(crate) fn has(&self, key: &Key) -> bool {
        lock(&self.positions)
            .range((key.clone(), WaiterId::NONE)..)
            .next()
            .is_some_and(|((of, _), _)| of == key)
    }

    pub(crate) fn is_empty(&self) -> bool {
        lock(&self.positions).is_empty()
    }

    pub(crate) fn released(&self, key: &Key, last: LastRelease) {
        let mut releases = lock(&self.releases);
        // No `Reply` here has been polled, so none has a waker to drop.
        releases.retain(|_, it| it.is_recent(last.at));
        releases.insert(key.clone(), last);
    }

    pub(crate) fn last_release(&self, key: &Key) -> Option<LastRelease> {
        lock(&self.releases).remove(key)
    }

    pub(crate) fn notify(&self, key: &Key, notice: ReleaseNotice) {
        let mut positions = lock(&self.positions);
        let first = positions
            .range_mut((key.clone(), WaiterId::NONE)..)
            .next()
            .filter(|((of, _), _)| of == key);
        let waker = first.and_then(|(_, position)| {
            position.notice = Some(notice);
            position.waker.take()
        });
        drop(positions);
        waker.into_iter().for_each(wake);
    }

    /// Wakes the waiters of a closed connection, because they may have missed a release.
    pub(crate) fn closed(&self, connection: Option<ConnectionId>) {
        let mut positions = lock(&self.positions);
        let relying = positions.values_mut().filter(|position| position.source == connection);
        let wakers: Vec<_> = relying
            .filter_map(|position| {
                position.notice = Some(ReleaseNotice::MayBeFree);
                position.source = None;
                position.waker.take()
            })
            .collect();
        drop(positions);
        wakers.into_iter().for_each(wake);
    }
}

/// A position in a local queue. Leaves the queue when dropped.
pub(crate) struct LocalWaiter {
    queues: Arc<LocalQueues>,
    position: (Key, WaiterId),
    has_lock: bool,
}

impl LocalWaiter {
    pub(crate) fn ahead(&self) -> usize {
        let first = (self.position.0.clone(), WaiterId::NONE);
        lock(&self.queues.positions).range(first..self.position.clone()).count()
    }

    pub(crate) fn relies_on(&self, connection: Option<ConnectionId>) {
        if let Some(position) = lock(&self.queues.positions).get_mut(&self.position) {
            position.source = connection;
        }
    }

    pub(crate) fn source(&self) -> Option<ConnectionId> {
        lock(&self.queues.positions).get(&self.position).and_then(|position| position.source)
    }

    pub(crate) fn poll(&self, cx: &Context<'_>) -> Poll<ReleaseNotice> {
        let mut positions = lock(&self.queues.positions);
        let Some(position) = positions.get_mut(&self.position) else { return Poll::Pending };
        if let Some(notice) = position.notice.take() {
            return Poll::Ready(notice);
        }
        let former = replace_waker(&mut position.waker, cx.waker());
        drop(positions);
        drop(former);
        Poll::Pending
    }

    pub(crate) fn leave_with_lock(mut self) {
        self.has_lock = true;
    }
}

impl Drop for LocalWaiter {
    fn drop(&mut self) {
        let was_first = {
            let mut positions = lock(&self.queues.positions);
            let first = (self.position.0.clone(), WaiterId::NONE);
            let was_first = positions.range(first..self.position.clone()).next().is_none();
            let removed = positions.remove(&self.position);
            drop(positions);
            debug_assert!(removed.is_some(), "only its own waiter removes a position");
            was_first
        };
        if was_first {
            // Only the first waiter gets notices, so tell the new first one the lock's state.
            let notice =
                if self.has_lock { ReleaseNotice::Taken } else { ReleaseNotice::MayBeFree };
            self.queues.notify(&self.position.0, notice);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn poll(position: &LocalWaiter) -> Poll<ReleaseNotice> {
        position.poll(&Context::from_waker(Waker::noop()))
    }

    #[test]
    fn release_wakes_the_first_waiter_of_its_lock_alone() {
        let queues: Arc<LocalQueues> = Arc::default();
        let [key, other] = [Key::new(b"key"), Key::new(b"other")];
        let [first, next] = [1, 2].map(|id| queues.join(&key, WaiterId(id)));
        let of_other = queues.join(&other, WaiterId(3));
        assert_eq!([&first, &next, &of_other].map(LocalWaiter::ahead), [0, 1, 0]);
        queues.notify(&key, ReleaseNotice::MayBeFree);
        queues.notify(&other, ReleaseNotice::Taken);
        assert_eq!(poll(&first), Poll::Ready(ReleaseNotice::MayBeFree));
        assert_eq!(poll(&of_other), Poll::Ready(ReleaseNotice::Taken));
        assert!(poll(&first).is_pending() && poll(&next).is_pending());
    }

    /// The first waiter may have consumed the notice without sending a request.
    #[test]
    fn waiter_that_gives_up_leaves_the_news_to_the_next() {
        let queues: Arc<LocalQueues> = Arc::default();
        let key = Key::new(b"key");
        let [first, second, third] = [1, 2, 3].map(|id| queues.join(&key, WaiterId(id)));
        queues.notify(&key, ReleaseNotice::MayBeFree);
        drop(first);
        assert_eq!(poll(&second), Poll::Ready(ReleaseNotice::MayBeFree));
        second.leave_with_lock();
        assert_eq!(poll(&third), Poll::Ready(ReleaseNotice::Taken));
        drop(third);
        assert!(queues.is_empty());
    }

    #[test]
    fn end_of_a_connection_is_told_to_those_who_rely_on_it() {
        let queues: Arc<LocalQueues> = Arc::default();
        let positions = [1, 2].map(|id| queues.join(&Key::new(b"key"), WaiterId(id)));
        positions[1].relies_on(Some(ConnectionId(7)));
        queues.closed(Some(ConnectionId(7)));
        assert!(poll(&positions[0]).is_pending());
        assert_eq!(poll(&positions[1]), Poll::Ready(ReleaseNotice::MayBeFree));
    }
}
