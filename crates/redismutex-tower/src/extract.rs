//! The layer for axum, whose key comes from extractors.

use crate::layer::ResponseFuture;
use crate::{MutexLayer, MutexService};
use axum_core::extract::{FromRef, FromRequestParts};
use axum_core::response::{IntoResponse, Response};
use http::Request;
use redismutex::RedisMutex;
use std::fmt;
use std::marker::PhantomData;
use std::task::{Context, Poll};
use tower_service::Service;

/// Names the lock that a handler needs; see the [crate](crate) for an example.
pub trait LockKey {
    /// The extractor, or tuple of extractors, from which the key is built.
    type Parts;

    /// The key of the lock.
    fn key(parts: &Self::Parts) -> String;

    /// Changes the router's mutex for this lock, for example with `with_limit` or `shared`.
    /// `block_time` is ignored: set [`MutexLayer::wait`] instead.
    fn configure(mutex: RedisMutex) -> RedisMutex {
        mutex
    }
}

impl MutexLayer<()> {
    /// A layer for the lock that `K` names; see the [crate](crate) for an example.
    ///
    /// `state` is the state of the router, or just the [`RedisMutex`] if the extractors need no
    /// other. A request that an extractor rejects gets that rejection, and takes no lock. Add the
    /// layer with `route_layer`, so that a request which matches no route still gets 404 or 405.
    pub fn of<K: LockKey, S>(state: S) -> MutexLayer<ExtractedKey<K, S>>
    where
        RedisMutex: FromRef<S>,
        K::Parts: FromRequestParts<S>,
    {
        let mutex = K::configure(RedisMutex::from_ref(&state));
        MutexLayer::new(mutex, ExtractedKey { state, key: PhantomData })
    }
}

/// The source of keys in a layer from [`MutexLayer::of`].
pub struct ExtractedKey<K, S> {
    state: S,
    key: PhantomData<fn() -> K>,
}

// Derived impls would ask for `K: Clone` and `K: Debug`.
impl<K, S: Clone> Clone for ExtractedKey<K, S> {
    fn clone(&self) -> Self {
        Self { state: self.state.clone(), key: PhantomData }
    }
}

impl<K, S> fmt::Debug for ExtractedKey<K, S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("ExtractedKey").field(&std::any::type_name::<K>()).finish()
    }
}

impl<I, K, S, B> Service<Request<B>> for MutexService<I, ExtractedKey<K, S>>
where
    I: Service<Request<B>, Response = Response> + Clone + Send + 'static,
    I::Future: Send,
    I::Error: Send,
    K: LockKey + 'static,
    K::Parts: FromRequestParts<S>,
    S: Clone + Send + Sync + 'static,
    B: Send + 'static,
{
    type Response = Response;
    type Error = I::Error;
    type Future = ResponseFuture<Response, I::Error>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), I::Error>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, request: Request<B>) -> Self::Future {
        let call = self.take_ready();
        let state = self.layer.key.state.clone();
        Box::pin(async move {
            let (mut head, body) = request.into_parts();
            let key = match K::Parts::from_request_parts(&mut head, &state).await {
                Ok(parts) => K::key(&parts),
                Err(rejection) => return Ok(rejection.into_response()),
            };
            call.under_lock(key, Request::from_parts(head, body)).await
        })
    }
}
