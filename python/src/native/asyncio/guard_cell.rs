//! The guard of an asyncio mutex, which one task uses at a time. A release cancels a running call.

use redismutex::Guard;
use redismutex_core::engine::HoldMode;
use redismutex_core::sync::{Mutex, lock};
use std::collections::VecDeque;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

type Change = Box<dyn FnOnce(&mut Guard) + Send>;

#[derive(Default)]
struct CellState {
    /// `None` while a task has borrowed the guard, and after its disposal.
    guard: Option<Guard>,
    disposal: Option<Disposal>,
    /// What is applied to a borrowed guard when it returns.
    changes: VecDeque<Change>,
    /// Whether a task has consumed the guard, so that it never returns to the cell.
    is_consumed: bool,
    /// The tasks that wait for the guard, and the task that uses it, which a release must cancel.
    wakers: Vec<Waker>,
}

/// What happens to the guard once no task uses it.
#[derive(Clone, Copy)]
enum Disposal {
    /// A task waits in `take` to release the lock.
    Release,
    Leak,
    /// The guard is dropped, which releases the lock in the background.
    Drop,
}

impl CellState {
    fn wait(&mut self, cx: &Context<'_>) {
        if !self.wakers.iter().any(|waker| waker.will_wake(cx.waker())) {
            self.wakers.push(cx.waker().clone());
        }
    }
}

/// Lends a guard to one task at a time, until the guard is released or leaked.
#[derive(Clone)]
pub(crate) struct GuardCell(Arc<Mutex<CellState>>);

impl GuardCell {
    pub(crate) fn new(guard: Guard) -> Self {
        Self(Arc::new(Mutex::new(CellState { guard: Some(guard), ..CellState::default() })))
    }

    /// Runs `work` as soon as no other task uses the guard. Returns `None` if the guard was
    /// released or leaked before or during the call.
    pub(crate) async fn with<T>(&self, work: impl AsyncFnOnce(&mut Guard) -> T) -> Option<T> {
        let mut loan = self.borrow().await?;
        self.until_disposal(work(loan.guard.as_mut()?)).await
    }

    /// Like [`with`](Self::with), for `work` that may take or replace the guard.
    pub(crate) async fn with_slot<T>(
        &self,
        work: impl AsyncFnOnce(&mut Option<Guard>) -> T,
    ) -> Option<T> {
        let mut loan = self.borrow().await?;
        self.until_disposal(work(&mut loan.guard)).await
    }

    async fn borrow(&self) -> Option<BorrowedGuard<'_>> {
        let guard = poll_fn(|cx| {
            let mut state = lock(&self.0);
            if state.disposal.is_some() || state.is_consumed {
                return Poll::Ready(None);
            }
            if state.guard.is_none() {
                state.wait(cx);
                return Poll::Pending;
            }
            Poll::Ready(state.guard.take())
        });
        Some(BorrowedGuard { cell: self, guard: Some(guard.await?) })
    }

    /// Runs `work`. Returns `None` if the guard is released or leaked first.
    async fn until_disposal<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        let mut work = pin!(work);
        poll_fn(|cx| {
            let mut state = lock(&self.0);
            if state.disposal.is_some() {
                return Poll::Ready(None);
            }
            state.wait(cx);
            drop(state);
            work.as_mut().poll(cx).map(Some)
        })
        .await
    }

    /// Takes the guard out so that the caller can release it. Returns `None` if it was already
    /// released or leaked.
    pub(crate) async fn take(&self) -> Option<Guard> {
        self.end(Disposal::Release)?;
        let pending = PendingTake(self);
        let guard = poll_fn(|cx| {
            let mut state = lock(&self.0);
            if state.guard.is_none() && !state.is_consumed {
                state.wait(cx);
                return Poll::Pending;
            }
            Poll::Ready(state.guard.take())
        });
        let guard = guard.await;
        std::mem::forget(pending);
        guard
    }

    /// Applies `change` as soon as no task uses the guard.
    pub(crate) fn change(&self, change: Change) {
        let mut state = lock(&self.0);
        state.changes.push_back(change);
        let guard = state.guard.take();
        drop(state);
        if guard.is_some() {
            self.put_back(guard);
        }
    }

    pub(crate) fn leak(&self) {
        if self.end(Disposal::Leak).is_some() {
            self.dispose(Disposal::Leak);
        }
    }

    pub(crate) fn drop_guard(&self) {
        if self.end(Disposal::Drop).is_some() {
            self.dispose(Disposal::Drop);
        }
    }

    /// Leaks the cell, so that a forked child never releases the lock.
    pub(crate) fn forget(&self) {
        std::mem::forget(self.0.clone());
    }

    /// Records how to dispose of the guard, and wakes all tasks. Returns `None` if a disposal was
    /// already recorded.
    fn end(&self, end: Disposal) -> Option<()> {
        let mut state = lock(&self.0);
        if state.disposal.is_some() {
            return None;
        }
        state.disposal = Some(end);
        let wakers = std::mem::take(&mut state.wakers);
        drop(state);
        wakers.into_iter().for_each(Waker::wake);
        Some(())
    }

    /// Leaks or drops the guard, unless a task has borrowed it.
    fn dispose(&self, end: Disposal) {
        let guard = lock(&self.0).guard.take();
        match (guard, end) {
            (Some(guard), Disposal::Leak) => guard.leak(),
            // In this mode, the drop releases even a timed lock.
            (Some(mut guard), _) => guard.set_mode(HoldMode::Guard),
            (None, _) => {}
        }
    }

    fn put_back(&self, mut guard: Option<Guard>) {
        let mut state = lock(&self.0);
        while let (Some(change), Some(guard)) = (state.changes.pop_front(), &mut guard) {
            // A change may wake the watchdog.
            drop(state);
            change(guard);
            state = lock(&self.0);
        }
        state.is_consumed = guard.is_none();
        state.guard = guard;
        let end = state.disposal;
        let wakers = std::mem::take(&mut state.wakers);
        drop(state);
        wakers.into_iter().for_each(Waker::wake);
        if let Some(end @ (Disposal::Leak | Disposal::Drop)) = end {
            self.dispose(end);
        }
    }
}

/// Releases the lock if the task that waits in `take` is cancelled.
struct PendingTake<'a>(&'a GuardCell);

impl Drop for PendingTake<'_> {
    fn drop(&mut self) {
        lock(&self.0.0).disposal = Some(Disposal::Drop);
        self.0.dispose(Disposal::Drop);
    }
}

/// A borrowed guard. It returns to the cell even if the call is cancelled.
struct BorrowedGuard<'a> {
    cell: &'a GuardCell,
    guard: Option<Guard>,
}

impl Drop for BorrowedGuard<'_> {
    fn drop(&mut self) {
        self.cell.put_back(self.guard.take());
    }
}
