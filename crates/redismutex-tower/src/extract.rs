//! The extractor for axum.

use crate::{DEFAULT_RETRY_AFTER, refusal};
use axum_core::extract::{FromRef, FromRequestParts};
use axum_core::response::{IntoResponse, Response};
use http::request::Parts;
use redismutex::{Guard, RedisMutex};
use std::time::Duration;

/// Names the lock that a handler needs; see the [crate](crate) for an example.
pub trait LockKey {
    /// The extractor, or tuple of extractors, from which the key is built.
    type Parts;

    /// The key of the lock.
    fn key(parts: &Self::Parts) -> String;

    /// Changes the router's mutex for this lock, for example with `with_limit` or `shared`. The
    /// extractor never waits, whatever the `block_time`.
    fn configure(mutex: RedisMutex) -> RedisMutex {
        mutex
    }
}

/// The lock of a request, as an argument of its handler; see the [crate](crate) for an example.
///
/// The lock is released when this value is dropped, at the latest when the handler returns. The
/// [`RedisMutex`] comes from the state of the router. If another request has the lock, the handler
/// is not called, and the response is that of a [`MutexLayer`](crate::MutexLayer).
///
/// A handler that may outlive its lease should watch [`Guard::lost`].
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
        let guard = acquired.map_err(|error| refusal(error, DEFAULT_RETRY_AFTER))?;
        Ok(Self { guard, parts })
    }
}
