//! The deprecated extractor for axum.

use crate::LockKey;
use crate::refusal::Refusal;
use axum_core::extract::{FromRef, FromRequestParts};
use axum_core::response::{IntoResponse, Response};
use http::request::Parts;
use redismutex::{Guard, RedisMutex};
use std::time::Duration;

/// The lock of a request, as an argument of its handler. Replace it with
/// [`MutexLayer::of`](crate::MutexLayer::of); the two together refuse every request.
///
/// The lock is released when [`guard`](Self::guard) is dropped. In a handler such as
/// `|lock: Locked<K>| async move { work(lock.parts).await }`, that is **before the work begins**,
/// because the future captures only what it names.
///
/// The [`RedisMutex`] comes from the state of the router. If another request has the lock, the
/// handler is not called, and the response is that of a [`MutexLayer`](crate::MutexLayer). The
/// handler is not stopped when the lock is lost, unless it watches [`Guard::lost`].
#[deprecated(
    note = "a closure whose `async` block does not use `guard` runs without the lock: replace \
            this argument with `.route_layer(MutexLayer::of::<K, _>(state))`"
)]
#[derive(Debug)]
pub struct Locked<K: LockKey> {
    /// The lock.
    pub guard: Guard,
    /// The extracted values from which the key was built.
    pub parts: K::Parts,
}

impl<S, K> FromRequestParts<S> for Locked<K>
where
    S: Send + Sync,
    RedisMutex: FromRef<S>,
    K: LockKey,
    K::Parts: FromRequestParts<S> + Send,
{
    type Rejection = Response;

    async fn from_request_parts(request: &mut Parts, state: &S) -> Result<Self, Response> {
        let parts = K::Parts::from_request_parts(request, state).await;
        let parts = parts.map_err(IntoResponse::into_response)?;
        let key = K::key(&parts);
        let mutex = K::configure(RedisMutex::from_ref(state));
        let acquired = mutex.with_block_time(Duration::ZERO).acquire(&key).await;
        let guard = acquired.map_err(|error| Refusal::DEFAULT.response(error))?;
        Ok(Self { guard, parts })
    }
}
