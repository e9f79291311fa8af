//! The layer for tower.

use crate::refusal::Refusal;
use http::{Request, Response, StatusCode};
use redismutex::unstable::OptionalMutex;
use redismutex::{Lease, RedisMutex};
use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;
use tower_layer::Layer;
use tower_service::Service;

/// Lets one request at a time through for each key; see the [crate](crate) for an example.
///
/// Pass `mutex.with_limit(5)` to let five through at a time, or `mutex.shared()` for a read lock.
///
/// The lock is held until the service has made its response, and the next request may have it when
/// the client sees that response. A body that is streamed after that is not covered.
///
/// The request's extensions hold the [`Lease`], which has the fencing token. Behind
/// several layers, it is that of the innermost. A task that the service spawns should stop at
/// [`Lease::ended`].
///
/// A refused request gets an empty response. Its extensions hold the [`redismutex::Error`] in an
/// `Arc`, for a layer that writes logs or bodies:
///
/// - 409 or the [`busy_status`](Self::busy_status), and `Retry-After`, if the lock is busy
/// - 503 and `Retry-After`, if the Redis server does not answer, is full or in a failover pause
/// - 500, if the lock is lost (then the service's future was dropped), or if the settings, the key
///   or the permissions are wrong
///
/// To serve requests while the server is unavailable, set [`on_unavailable`](Self::on_unavailable).
#[derive(Clone)]
pub struct MutexLayer<K> {
    mutex: RedisMutex,
    pub(crate) key: K,
    refusal: Refusal,
    on_unavailable: OnUnavailable,
}

/// What a [`MutexLayer`] does while the Redis server is down, full or in a failover pause.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum OnUnavailable {
    /// Refuse the request with 503.
    #[default]
    Refuse,
    /// Serve the request without its lock.
    Run,
}

impl<K> MutexLayer<K> {
    /// `key` returns the lock key of a request, or `None` if the request needs no lock.
    pub fn new(mutex: RedisMutex, key: K) -> Self {
        let mutex = mutex.with_block_time(Duration::ZERO);
        Self { mutex, key, refusal: Refusal::DEFAULT, on_unavailable: OnUnavailable::Refuse }
    }

    /// How long a request queues for its lock before it is refused; zero unless set.
    #[must_use]
    pub fn wait(self, longest: Duration) -> Self {
        Self { mutex: self.mutex.with_block_time(longest), ..self }
    }

    /// The value of `Retry-After`, in whole seconds; 1 unless set. The rest of a failover pause, or
    /// with `min_hold` the time until a permit is free, is sent if that is longer.
    #[must_use]
    pub fn retry_after(self, retry_after: Duration) -> Self {
        Self { refusal: Refusal { retry_after, ..self.refusal }, ..self }
    }

    /// The status of a request whose lock is busy; 409 unless set. For a rate, pass
    /// [`StatusCode::TOO_MANY_REQUESTS`].
    #[must_use]
    pub fn busy_status(self, busy_status: StatusCode) -> Self {
        Self { refusal: Refusal { busy_status, ..self.refusal }, ..self }
    }

    /// With [`OnUnavailable::Run`], a request is served without its lock while the server is down,
    /// full or in a failover pause. That suits a rate limit, or a lock that only saves work.
    ///
    /// **Such a request can run beside a holder of the lock, in every process at once.** It has no
    /// [`Lease`], so handlers take `Option<Extension<Lease>>`. A request that has begun is neither
    /// stopped nor failed by the loss of its lock.
    ///
    /// A busy lock is still refused. A wrong password or setting still gives 500, and so does
    /// `acknowledged_by`, which contradicts this option. Only the first requests of an outage wait
    /// for the server, for about a second. The mutex's own `on_unavailable` has no effect here.
    #[must_use]
    pub fn on_unavailable(self, on_unavailable: OnUnavailable) -> Self {
        Self { on_unavailable, ..self }
    }
}

impl<K> fmt::Debug for MutexLayer<K> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MutexLayer").field("mutex", &self.mutex).finish_non_exhaustive()
    }
}

impl<S, K: Clone> Layer<S> for MutexLayer<K> {
    type Service = MutexService<S, K>;

    fn layer(&self, inner: S) -> Self::Service {
        MutexService { inner, layer: self.clone() }
    }
}

/// The service that [`MutexLayer`] makes.
#[derive(Clone, Debug)]
pub struct MutexService<S, K> {
    pub(crate) inner: S,
    pub(crate) layer: MutexLayer<K>,
}

pub(crate) type ResponseFuture<R, E> = Pin<Box<dyn Future<Output = Result<R, E>> + Send>>;

impl<S: Clone, K> MutexService<S, K> {
    pub(crate) fn take_ready(&mut self) -> Call<S> {
        // Only `self.inner` was polled ready, so use it and leave the clone for the next request.
        let next = self.inner.clone();
        let inner = std::mem::replace(&mut self.inner, next);
        let MutexLayer { refusal, on_unavailable, .. } = self.layer;
        Call { inner, mutex: self.layer.mutex.clone(), refusal, on_unavailable }
    }
}

/// An inner service that is ready for one request, and the settings of its lock.
pub(crate) struct Call<S> {
    inner: S,
    mutex: RedisMutex,
    refusal: Refusal,
    on_unavailable: OnUnavailable,
}

impl<S> Call<S> {
    /// Owns the guard while the inner service runs, so that no handler can drop it early.
    pub(crate) async fn under_lock<B, R: Default>(
        self,
        key: String,
        mut request: Request<B>,
    ) -> Result<Response<R>, S::Error>
    where
        S: Service<Request<B>, Response = Response<R>>,
    {
        let Self { mut inner, mutex, refusal, on_unavailable } = self;
        if on_unavailable == OnUnavailable::Run {
            let guard = match OptionalMutex::new(mutex).acquire(key.as_bytes()).await {
                Ok(guard) => guard,
                Err(error) => return Ok(refusal.response(error)),
            };
            let Some(guard) = guard else {
                // The lease of an outer layer would pass for that of this lock.
                request.extensions_mut().remove::<Lease>();
                return inner.call(request).await;
            };
            request.extensions_mut().insert(guard.lease());
            let served = inner.call(request).await;
            // The library has logged a loss or a failure, and the response stands.
            let _ = guard.release().await;
            return served;
        }
        let serve = |lease| {
            request.extensions_mut().insert(lease);
            inner.call(request)
        };
        let served = match mutex.acquire(key).await {
            Ok(guard) => guard.run(serve).await,
            Err(error) => Err(error),
        };
        served.unwrap_or_else(|error| Ok(refusal.response(error)))
    }
}

impl<S, K, B, R> Service<Request<B>> for MutexService<S, K>
where
    S: Service<Request<B>, Response = Response<R>> + Clone + Send + 'static,
    S::Future: Send,
    S::Error: Send,
    K: Fn(&Request<B>) -> Option<String>,
    B: Send + 'static,
    R: Default + Send,
{
    type Response = S::Response;
    type Error = S::Error;
    type Future = ResponseFuture<S::Response, S::Error>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, request: Request<B>) -> Self::Future {
        let mut call = self.take_ready();
        let key = (self.layer.key)(&request);
        Box::pin(async move {
            match key {
                Some(key) => call.under_lock(key, request).await,
                None => call.inner.call(request).await,
            }
        })
    }
}
