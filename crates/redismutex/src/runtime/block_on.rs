//! Running a future on the calling thread, which reads the connection itself while it waits.
//!
//! This saves the two thread switches that a runtime would add to each request.

use super::client::{Client, read_by_waiters};
use crate::sys::clock;
use crate::sys::process::OwnerProcess;
use crate::sys::sleep::poll_with_deadline;
use crate::sys::thread_waker::ThreadWaker;
use redismutex_core::Instant;
use std::cell::RefCell;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

pub(crate) const INTERRUPT_INTERVAL: Duration = Duration::from_millis(50);

/// A callback that is called regularly during a wait, and returns `true` to end the wait.
pub(crate) struct InterruptCheck {
    pub(crate) callback: Box<dyn FnMut() -> bool>,
    /// The longest sleep between two calls.
    pub(crate) interval: Duration,
}

thread_local! {
    static WAKER: RefCell<(OwnerProcess, Arc<ThreadWaker>)> =
        RefCell::new((OwnerProcess::here(), ThreadWaker::new()));
    static INTERRUPT: RefCell<Option<InterruptCheck>> = const { RefCell::new(None) };
}

/// Runs `work`. Meanwhile each [`block_on`] on this thread asks `interrupt` whether to give up.
pub(crate) fn interruptible<T>(interrupt: InterruptCheck, work: impl FnOnce() -> T) -> T {
    struct RestoreInterrupt(Option<InterruptCheck>);
    impl Drop for RestoreInterrupt {
        fn drop(&mut self) {
            INTERRUPT.set(self.0.take());
        }
    }
    let _outer = RestoreInterrupt(INTERRUPT.replace(Some(interrupt)));
    work()
}

fn is_interrupted() -> bool {
    // Take the callback out while it runs, so that a blocking call inside it does not recurse.
    let Some(mut interrupt) = INTERRUPT.take() else { return false };
    let is_interrupted = (interrupt.callback)();
    INTERRUPT.set(Some(interrupt));
    is_interrupted
}

/// Runs the future to completion. `None` if the wait was interrupted.
pub(crate) fn block_on<T>(client: &Client, future: impl Future<Output = T>) -> Option<T> {
    let interval = INTERRUPT.with_borrow(|check| check.as_ref().map(|it| it.interval));
    let sleep = |me: &Arc<ThreadWaker>, until: Instant| {
        let until = interval.map_or(until, |interval| until.min(clock::now() + interval));
        match read_by_waiters(client) {
            Some(connection) => connection.wait(me, until),
            None => me.park(clock::now().until(until)),
        }
        interval.is_some() && is_interrupted()
    };
    // The client's origin saves a `getpid`. An inherited client fails without waiting.
    poll_between(client.env().origin(), sleep, future)
}

/// Runs a future that needs no connection. `None` if `until` passes first.
pub(crate) fn park_until<T>(until: Instant, future: impl Future<Output = T>) -> Option<T> {
    let mut future = pin!(future);
    let limited = std::future::poll_fn(|cx| match future.as_mut().poll(cx) {
        Poll::Ready(value) => Poll::Ready(Some(value)),
        Poll::Pending if clock::now() >= until => Poll::Ready(None),
        Poll::Pending => Poll::Pending,
    });
    let sleep = |me: &Arc<ThreadWaker>, next: Instant| {
        me.park(clock::now().until(next.min(until)));
        false
    };
    poll_between(OwnerProcess::here(), sleep, limited).flatten()
}

/// Polls the future, and calls `sleep` between polls. `sleep` returns whether to give up.
fn poll_between<T>(
    process: OwnerProcess,
    sleep: impl Fn(&Arc<ThreadWaker>, Instant) -> bool,
    future: impl Future<Output = T>,
) -> Option<T> {
    let me = thread_waker(process);
    let waker = Waker::from(me.clone());
    let mut future = pin!(future);
    loop {
        me.reset();
        let poll = || future.as_mut().poll(&mut Context::from_waker(&waker));
        let (polled, until) = poll_with_deadline(poll);
        if let Poll::Ready(value) = polled {
            return Some(value);
        }
        if sleep(&me, until) {
            return None;
        }
    }
}

/// This thread's waker for a wait in `process`. A forked child makes its own, and leaks the
/// inherited one, whose mutex may be locked forever.
fn thread_waker(process: OwnerProcess) -> Arc<ThreadWaker> {
    WAKER.with_borrow_mut(|(owner, waker)| {
        if *owner != process && !owner.is_here() {
            *owner = OwnerProcess::here();
            std::mem::forget(std::mem::replace(waker, ThreadWaker::new()));
        }
        waker.clone()
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use redismutex_testkit::PATIENCE;

    #[test]
    fn forked_child_makes_one_waker_of_its_own() {
        let inherited = ThreadWaker::new();
        WAKER.set((OwnerProcess::parent(), inherited.clone()));
        let own = thread_waker(OwnerProcess::here());
        assert!(!Arc::ptr_eq(&own, &inherited));
        for process in [OwnerProcess::parent(), OwnerProcess::here()] {
            assert!(Arc::ptr_eq(&own, &thread_waker(process)));
        }
    }

    #[test]
    fn wait_leaves_the_parker_of_std_alone() {
        std::thread::current().unpark();
        park_until(clock::now() + Duration::from_millis(20), std::future::pending::<()>());
        let began = std::time::Instant::now();
        std::thread::park_timeout(PATIENCE);
        assert!(began.elapsed() < PATIENCE, "the wait has consumed the token of `unpark`");
    }
}
