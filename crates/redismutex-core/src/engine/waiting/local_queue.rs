//! The waiters of this process for each lock of a quorum, in the order in which they came.
//!
//! No server keeps a queue for them. Only the first one asks when the lock is released, so that a
//! release costs the servers the same however many wait in a process.

use crate::engine::Reply;
use crate::engine::sync::{lock, wake};
use crate::machine::WaiterId;
use crate::protocol::Key;
use crate::{ConnectionId, Instant};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

/// After a release, waiters at first spread their requests over this time.
pub(crate) const FIRST_PAUSE_AFTER_RELEASE: Duration = Duration::from_millis(10);

/// What a waiter is told of its lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReleaseNotice {
    /// It may be free: released, or nobody knows.
    MayBeFree,
    /// Somebody has just acquired it.
    Taken,
}

#[derive(Default)]
struct QueuePosition {
    /// The last that was told.
    news: Option<ReleaseNotice>,
    /// The connection that brings the news.
    source: Option<ConnectionId>,
    waker: Option<Waker>,
}

/// A release of a lock of a quorum by this process.
pub(crate) struct LastRelease {
    pub(crate) at: Instant,
    pub(crate) told: Vec<Notice>,
}

/// A message to those that listen at one server.
pub(crate) struct Notice {
    /// Whether this process listens there.
    pub(crate) is_heard_here: bool,
    /// How many connections hear it.
    pub(crate) reply: Reply,
}

impl LastRelease {
    /// Whether waiters that heard of it may still be about to ask.
    pub(crate) fn is_recent(&self, now: Instant) -> bool {
        now < self.at + FIRST_PAUSE_AFTER_RELEASE
    }
}

/// The lines of all locks.
#[derive(Default)]
pub(crate) struct LocalQueues {
    places: Mutex<BTreeMap<(Key, WaiterId), QueuePosition>>,
    /// What this process has released just now.
    releases: Mutex<BTreeMap<Key, LastRelease>>,
}

impl LocalQueues {
    /// Joins the line for a lock. `id` is greater than that of everybody who stands there.
    pub(crate) fn join(self: &Arc<Self>, key: &Key, id: WaiterId) -> LocalWaiter {
        lock(&self.places).insert((key.clone(), id), QueuePosition::default());
        LocalWaiter { lines: self.clone(), place: (key.clone(), id), has_lock: false }
    }

    /// Whether anybody waits for the lock.
    pub(crate) fn has(&self, key: &Key) -> bool {
        lock(&self.places)
            .range((key.clone(), WaiterId::NONE)..)
            .next()
            .is_some_and(|((of, _), _)| of == key)
    }

    pub(crate) fn is_empty(&self) -> bool {
        lock(&self.places).is_empty()
    }

    /// This process has released the lock.
    pub(crate) fn released(&self, key: &Key, last: LastRelease) {
        let mut releases = lock(&self.releases);
        releases.retain(|_, it| it.is_recent(last.at));
        releases.insert(key.clone(), last);
    }

    /// The last release of the lock by this process, if it was just now. Told once.
    pub(crate) fn last_release(&self, key: &Key) -> Option<LastRelease> {
        lock(&self.releases).remove(key)
    }

    /// Tells the first who waits for the lock.
    pub(crate) fn tell(&self, key: &Key, news: ReleaseNotice) {
        let mut places = lock(&self.places);
        let first = places
            .range_mut((key.clone(), WaiterId::NONE)..)
            .next()
            .filter(|((of, _), _)| of == key);
        let waker = first.and_then(|(_, place)| {
            place.news = Some(news);
            place.waker.take()
        });
        drop(places);
        waker.into_iter().for_each(wake);
    }

    /// A connection has ended: waiters that rely on it may have missed a release.
    pub(crate) fn closed(&self, connection: Option<ConnectionId>) {
        let mut places = lock(&self.places);
        let relying = places.values_mut().filter(|place| place.source == connection);
        let wakers: Vec<_> = relying
            .filter_map(|place| {
                (place.news, place.source) = (Some(ReleaseNotice::MayBeFree), None);
                place.waker.take()
            })
            .collect();
        drop(places);
        wakers.into_iter().for_each(wake);
    }
}

/// A place in the line for a lock, left when this is dropped.
pub(crate) struct LocalWaiter {
    lines: Arc<LocalQueues>,
    place: (Key, WaiterId),
    has_lock: bool,
}

impl LocalWaiter {
    /// How many of this process came before.
    pub(crate) fn ahead(&self) -> usize {
        let first = (self.place.0.clone(), WaiterId::NONE);
        lock(&self.lines.places).range(first..self.place.clone()).count()
    }

    /// From now on the news comes over this connection.
    pub(crate) fn relies_on(&self, connection: Option<ConnectionId>) {
        if let Some(place) = lock(&self.lines.places).get_mut(&self.place) {
            place.source = connection;
        }
    }

    /// The connection that brings the news.
    pub(crate) fn source(&self) -> Option<ConnectionId> {
        lock(&self.lines.places).get(&self.place).and_then(|place| place.source)
    }

    /// What happened to the lock.
    pub(crate) fn poll(&self, cx: &Context<'_>) -> Poll<ReleaseNotice> {
        let mut places = lock(&self.lines.places);
        let Some(place) = places.get_mut(&self.place) else { return Poll::Pending };
        if let Some(news) = place.news.take() {
            return Poll::Ready(news);
        }
        place.waker = Some(cx.waker().clone());
        Poll::Pending
    }

    /// Leaves with the lock.
    pub(crate) fn served(mut self) {
        self.has_lock = true;
    }
}

impl Drop for LocalWaiter {
    fn drop(&mut self) {
        let was_first = {
            let mut places = lock(&self.lines.places);
            let first = (self.place.0.clone(), WaiterId::NONE);
            let was_first = places.range(first..self.place.clone()).next().is_none();
            places.remove(&self.place);
            was_first
        };
        if was_first {
            // What the first one was told, the next one does not know.
            let news = if self.has_lock { ReleaseNotice::Taken } else { ReleaseNotice::MayBeFree };
            self.lines.tell(&self.place.0, news);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn look(place: &LocalWaiter) -> Poll<ReleaseNotice> {
        place.poll(&Context::from_waker(Waker::noop()))
    }

    #[test]
    fn release_wakes_the_first_waiter_of_its_lock_alone() {
        let lines: Arc<LocalQueues> = Arc::default();
        let [key, other] = [Key::new(b"key"), Key::new(b"other")];
        let [first, next] = [1, 2].map(|id| lines.join(&key, WaiterId(id)));
        let of_other = lines.join(&other, WaiterId(3));
        assert_eq!([&first, &next, &of_other].map(LocalWaiter::ahead), [0, 1, 0]);
        lines.tell(&key, ReleaseNotice::MayBeFree);
        lines.tell(&other, ReleaseNotice::Taken);
        assert_eq!(look(&first), Poll::Ready(ReleaseNotice::MayBeFree));
        assert_eq!(look(&of_other), Poll::Ready(ReleaseNotice::Taken));
        assert!(look(&first).is_pending() && look(&next).is_pending());
    }

    /// It may have heard of the release, and asked nobody.
    #[test]
    fn waiter_that_gives_up_leaves_the_news_to_the_next() {
        let lines: Arc<LocalQueues> = Arc::default();
        let key = Key::new(b"key");
        let [first, second, third] = [1, 2, 3].map(|id| lines.join(&key, WaiterId(id)));
        lines.tell(&key, ReleaseNotice::MayBeFree);
        drop(first);
        assert_eq!(look(&second), Poll::Ready(ReleaseNotice::MayBeFree));
        second.served();
        assert_eq!(look(&third), Poll::Ready(ReleaseNotice::Taken));
        drop(third);
        assert!(lines.is_empty());
    }

    #[test]
    fn end_of_a_connection_is_told_to_those_who_rely_on_it() {
        let lines: Arc<LocalQueues> = Arc::default();
        let places = [1, 2].map(|id| lines.join(&Key::new(b"key"), WaiterId(id)));
        places[1].relies_on(Some(ConnectionId(7)));
        lines.closed(Some(ConnectionId(7)));
        assert!(look(&places[0]).is_pending());
        assert_eq!(look(&places[1]), Poll::Ready(ReleaseNotice::MayBeFree));
    }
}
