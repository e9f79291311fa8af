//! A timeout on the clock of an [`Env`].

use crate::Instant;
use crate::engine::env::Env;
use std::future::{Future, poll_fn};
use std::pin::{Pin, pin};
use std::task::Poll;

/// Returns the output of `future`, or `None` if it is still pending at `until`.
pub async fn within<E: Env, T>(
    env: &E,
    until: Instant,
    future: impl Future<Output = T>,
) -> Option<T> {
    let mut future = pin!(future);
    let mut sleep = None;
    poll_fn(|cx| {
        if let Poll::Ready(value) = future.as_mut().poll(cx) {
            return Poll::Ready(Some(value));
        }
        // Created lazily, because most futures are ready at once.
        let sleep = sleep.get_or_insert_with(|| env.sleep_until(until));
        Pin::new(sleep).poll(cx).map(|()| None)
    })
    .await
}
