//! Requests to a router with locks, on a real server.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on panics")]

#[cfg(unix)]
mod replicas;
mod without_lock;

use axum::body::Body;
use axum::extract::{FromRef, FromRequestParts, Path, Request, State};
use axum::http::{StatusCode, header::RETRY_AFTER};
use axum::response::Response;
use axum::routing::get;
use axum::{Extension, Router};
use redismutex::{Error, Lease, RedisMutex};
use redismutex_testkit::{LONG_LEASE, PATIENCE, Server};
use redismutex_tower::{ExtractedKey, LockKey, MutexLayer};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::task::JoinHandle;
use tower::ServiceExt;

/// A job that tells when it begins, and ends when it is told to.
#[derive(Clone, Default)]
struct Job {
    begun: Arc<Notify>,
    end: Arc<Notify>,
}

impl Job {
    async fn run(self) -> &'static str {
        self.begun.notify_one();
        self.end.notified().await;
        "done"
    }
}

async fn send(app: &Router, path: &str) -> Response {
    let request = Request::builder().uri(path).body(Body::empty()).unwrap();
    app.clone().oneshot(request).await.unwrap()
}

fn sending(app: &Router, path: &'static str) -> JoinHandle<Response> {
    let app = app.clone();
    tokio::spawn(async move { send(&app, path).await })
}

fn mutex(server: &Server) -> RedisMutex {
    RedisMutex::builder(server.url()).expiry(LONG_LEASE).build().unwrap()
}

fn path_of(request: &Request) -> Option<String> {
    Some(request.uri().path().to_owned()).filter(|path| path != "/free")
}

type Key = fn(&Request) -> Option<String>;

fn with_layer(job: &Job, layer: MutexLayer<Key>) -> Router {
    let job = job.clone();
    Router::new().route("/{name}", get(async move || job.run().await)).layer(layer)
}

fn with_route_layer<K>(job: &Job, layer: MutexLayer<ExtractedKey<K, RedisMutex>>) -> Router
where
    K: LockKey<Parts: FromRequestParts<RedisMutex>> + 'static,
{
    let job = job.clone();
    Router::new().route("/{name}", get(async move || job.run().await).route_layer(layer))
}

#[tokio::test]
async fn second_request_gets_409_until_the_first_is_answered() {
    let (server, job) = (Server::start(), Job::default());
    let app = with_layer(&job, MutexLayer::new(mutex(&server), path_of as Key));
    let first = sending(&app, "/a");
    job.begun.notified().await;
    let second = send(&app, "/a").await;
    assert_eq!(
        (second.status(), &second.headers()[RETRY_AFTER]),
        (StatusCode::CONFLICT, &"1".parse().unwrap())
    );
    assert!(matches!(
        **second.extensions().get::<Arc<Error>>().unwrap(),
        Error::BlockTimeExceeded { .. }
    ));
    // One by one, because `Notify` stores only one permit.
    let mut others = Vec::new();
    for path in ["/b", "/free", "/free"] {
        others.push(sending(&app, path));
        job.begun.notified().await;
    }
    job.end.notify_waiters();
    assert_eq!(first.await.unwrap().status(), StatusCode::OK);
    for other in others {
        assert_eq!(other.await.unwrap().status(), StatusCode::OK);
    }
    assert!(!server.admin().exists("/a"), "released before the response");
}

#[tokio::test]
async fn patient_request_waits_for_its_turn() {
    let (server, job) = (Server::start(), Job::default());
    let layer = MutexLayer::new(mutex(&server), path_of as Key).wait(PATIENCE);
    let app = with_layer(&job, layer);
    let both = [sending(&app, "/a"), sending(&app, "/a")];
    for _ in &both {
        job.begun.notified().await;
        job.end.notify_one();
    }
    for request in both {
        assert_eq!(request.await.unwrap().status(), StatusCode::OK);
    }
}

#[tokio::test]
async fn request_that_loses_its_lock_is_stopped() {
    let (server, job) = (Server::start(), Job::default());
    // The first renewal finds the loss.
    let mutex = mutex(&server).with_expiry(Duration::from_secs(6));
    let app = with_layer(&job, MutexLayer::new(mutex, path_of as Key));
    let request = sending(&app, "/a");
    job.begun.notified().await;
    server.admin().del("/a");
    let response = request.await.unwrap();
    assert_eq!(response.status(), StatusCode::INTERNAL_SERVER_ERROR);
    assert!(response.headers().get(RETRY_AFTER).is_none(), "it may be half done");
}

#[tokio::test]
async fn request_holds_the_lease_of_the_url() {
    let (server, job) = (Server::start(), Job::default());
    let mutex = RedisMutex::builder(server.url() + "&expiry=10min").build().unwrap();
    let _request = sending(&with_layer(&job, MutexLayer::new(mutex, path_of as Key)), "/a");
    job.begun.notified().await;
    assert!(server.admin().pttl("/a") > 300_000);
}

#[tokio::test]
async fn request_without_a_server_gets_503() {
    let mutex = RedisMutex::builder("redis://127.0.0.1:1").build().unwrap();
    let app = with_layer(&Job::default(), MutexLayer::new(mutex, path_of as Key));
    let response = send(&app, "/a").await;
    assert_eq!(response.status(), StatusCode::SERVICE_UNAVAILABLE);
    assert!(response.headers().contains_key(RETRY_AFTER));
}

struct Export;

impl LockKey for Export {
    type Parts = Path<u64>;

    fn key(Path(user): &Path<u64>) -> String {
        format!("export:{user}")
    }
}

#[tokio::test]
async fn handler_gets_the_parts_of_its_key_and_runs_once_at_a_time() {
    let (server, job) = (Server::start(), Job::default());
    let export = {
        let job = job.clone();
        async move |Path(user): Path<u64>, State(mutex): State<RedisMutex>| {
            assert!(mutex.holder(format!("export:{user}")).await.unwrap().is_some());
            job.run().await
        }
    };
    let mutex = mutex(&server);
    let export = get(export).route_layer(MutexLayer::of::<Export, _>(mutex.clone()));
    let app = Router::new().route("/{user}", export).with_state(mutex);
    let first = sending(&app, "/7");
    job.begun.notified().await;
    assert_eq!(send(&app, "/7").await.status(), StatusCode::CONFLICT);
    assert_eq!(send(&app, "/nobody").await.status(), StatusCode::BAD_REQUEST);
    job.end.notify_one();
    assert_eq!(first.await.unwrap().status(), StatusCode::OK);
}

/// The client hung up: its handler is dropped.
#[tokio::test]
async fn request_that_is_given_up_frees_its_lock() {
    let (server, job) = (Server::start(), Job::default());
    let app = with_layer(&job, MutexLayer::new(mutex(&server), path_of as Key));
    let first = sending(&app, "/a");
    job.begun.notified().await;
    first.abort();
    assert!(first.await.unwrap_err().is_cancelled());
    let second = sending(&app, "/a");
    job.begun.notified().await;
    job.end.notify_one();
    assert_eq!(second.await.unwrap().status(), StatusCode::OK);
}

#[tokio::test]
async fn failover_pause_is_503_until_its_end() {
    struct Fixed;
    impl LockKey for Fixed {
        type Parts = ();

        fn key((): &()) -> String {
            "fixed".into()
        }
    }
    let server = Server::start();
    let mutex = RedisMutex::builder(server.url()).expiry(LONG_LEASE).build().unwrap();
    mutex.acquire("warm").await.unwrap().release().await.unwrap();
    server.restart_empty();
    let layered = with_layer(&Job::default(), MutexLayer::new(mutex.clone(), path_of));
    let of = with_route_layer(&Job::default(), MutexLayer::of::<Fixed, _>(mutex.clone()));
    while mutex.try_acquire("warm").await.unwrap_err().retry_after().is_none() {}
    for app in [layered, of] {
        let response = send(&app, "/a").await;
        assert_eq!(response.status(), StatusCode::SERVICE_UNAVAILABLE);
        let seconds: u64 = response.headers()[RETRY_AFTER].to_str().unwrap().parse().unwrap();
        // The pause is 1 ms longer than the lease, and the header is rounded up.
        assert!((30..=61).contains(&seconds), "{seconds}");
    }
}

#[tokio::test]
async fn semaphore_lets_its_limit_through() {
    struct Two;
    impl LockKey for Two {
        type Parts = ();

        fn key((): &()) -> String {
            "two".into()
        }

        fn configure(mutex: RedisMutex) -> RedisMutex {
            mutex.with_limit(2)
        }
    }
    let (server, job) = (Server::start(), Job::default());
    let mutex = RedisMutex::connect(server.url()).await.unwrap();
    let mutex = mutex.with_expiry(LONG_LEASE);
    let layered = with_layer(&job, MutexLayer::new(mutex.clone().with_limit(2), path_of));
    let of = with_route_layer(&job, MutexLayer::of::<Two, _>(mutex));
    for app in [layered, of] {
        let first = sending(&app, "/a");
        job.begun.notified().await;
        let second = sending(&app, "/a");
        job.begun.notified().await;
        assert_eq!(send(&app, "/a").await.status(), StatusCode::CONFLICT);
        job.end.notify_waiters();
        for request in [first, second] {
            assert_eq!(request.await.unwrap().status(), StatusCode::OK);
        }
    }
}

#[tokio::test]
async fn min_hold_limits_the_rate_of_requests() {
    let (server, job) = (Server::start(), Job::default());
    let mutex = RedisMutex::connect(server.url()).await.unwrap();
    let app = with_layer(&job, MutexLayer::new(mutex.with_min_hold(LONG_LEASE * 10), path_of));
    job.end.notify_one();
    assert_eq!(send(&app, "/a").await.status(), StatusCode::OK);
    assert_eq!(send(&app, "/a").await.status(), StatusCode::CONFLICT);
}

fn retry_after(response: &Response) -> u64 {
    response.headers()[RETRY_AFTER].to_str().unwrap().parse().unwrap()
}

#[tokio::test]
async fn rate_answers_with_its_status_and_the_time_until_a_permit_is_free() {
    let (server, job) = (Server::start(), Job::default());
    let rate = mutex(&server).with_min_hold(Duration::from_secs(3000));
    let layer = MutexLayer::new(rate, path_of as Key);
    job.end.notify_one();
    assert_eq!(send(&with_layer(&job, layer.clone()), "/a").await.status(), StatusCode::OK);
    let too_many = layer.clone().busy_status(StatusCode::TOO_MANY_REQUESTS);
    for (layer, status) in [(layer, 409), (too_many, 429)] {
        let refused = send(&with_layer(&job, layer), "/a").await;
        assert_eq!(refused.status(), status);
        assert!((2800..=3000).contains(&retry_after(&refused)), "{refused:?}");
    }
}

#[tokio::test]
async fn free_in_is_the_end_of_the_earliest_shares_that_free_enough_permits() {
    let server = Server::start();
    let mutex = mutex(&server).with_block_time(Duration::ZERO).with_limit(3);
    let rate = |seconds| mutex.clone().with_min_hold(Duration::from_secs(seconds));
    let free_in = async |mutex: RedisMutex| match mutex.acquire("k").await {
        Err(Error::BlockTimeExceeded { free_in, .. }) => free_in,
        other => panic!("{other:?}"),
    };
    for seconds in [2000, 1000, 3000] {
        rate(seconds).acquire("k").await.unwrap().release().await.unwrap();
    }
    for (asking, expected) in [
        (rate(5000), 1000),
        (rate(5000).with_permits(2), 2000),
        (rate(5000).with_limit(2), 2000),
        (rate(5000).with_limit(9), 1000),
        (rate(5000).with_limit(None), 3000),
        (rate(500), 500),
    ] {
        let seconds = free_in(asking).await.unwrap().as_secs();
        assert!((expected - 200..=expected).contains(&seconds), "{seconds} for {expected}");
    }
    assert_eq!(free_in(mutex).await, None, "without min_hold, a lease predicts nothing");
}

/// The future of such a closure captures only what it names, so the lock must not depend on it.
#[tokio::test]
async fn closure_handlers_run_once_at_a_time() {
    let (server, job) = (Server::start(), Job::default());
    let (one, two, three) = (job.clone(), job.clone(), job.clone());
    let handlers = [
        get(|user: Path<u64>| async move { format!("{} {}", one.run().await, user.0) }),
        get(|_lease: Extension<Lease>| async move { two.run().await }),
        get(async move || three.run().await),
    ];
    for handler in handlers {
        let handler = handler.route_layer(MutexLayer::of::<Export, _>(mutex(&server)));
        let app = Router::new().route("/{user}", handler);
        let first = sending(&app, "/7");
        job.begun.notified().await;
        for _ in 0..3 {
            tokio::select! {
                response = send(&app, "/7") => assert_eq!(response.status(), StatusCode::CONFLICT),
                () = job.begun.notified() => panic!("two requests run at once"),
            }
        }
        assert_eq!(send(&app, "/text").await.status(), StatusCode::BAD_REQUEST);
        job.end.notify_one();
        assert_eq!(first.await.unwrap().status(), StatusCode::OK);
        assert!(!server.admin().exists("export:7"), "released before the response");
    }
}

#[tokio::test]
async fn handler_gets_the_lease_of_a_key_from_the_routers_state() {
    #[derive(Clone)]
    struct App(RedisMutex, &'static str);
    impl FromRef<App> for RedisMutex {
        fn from_ref(app: &App) -> Self {
            app.0.clone()
        }
    }
    struct Tenant;
    impl LockKey for Tenant {
        type Parts = (State<App>, Path<String>);

        fn key((State(app), Path(name)): &Self::Parts) -> String {
            format!("{}{name}", app.1)
        }
    }
    let server = Server::start();
    let state = App(mutex(&server), "/");
    let handler = get(async |State(mutex): State<RedisMutex>, lease: Extension<Lease>| {
        let fence = mutex.holder("/a").await.unwrap().unwrap().fence;
        assert!(fence.is_some() && lease.fence() == fence && lease.is_valid());
    });
    let of = handler.clone().route_layer(MutexLayer::of::<Tenant, _>(state.clone()));
    for handler in [of, handler.route_layer(MutexLayer::new(mutex(&server), path_of))] {
        let app = Router::new().route("/{name}", handler).with_state(state.clone());
        assert_eq!(send(&app, "/a").await.status(), StatusCode::OK);
    }
}

#[tokio::test]
async fn handler_behind_an_extracted_key_is_stopped_on_loss() {
    let (server, job) = (Server::start(), Job::default());
    let mutex = mutex(&server).with_expiry(Duration::from_secs(6));
    let request = sending(&with_route_layer(&job, MutexLayer::of::<Export, _>(mutex)), "/7");
    job.begun.notified().await;
    server.admin().del("export:7");
    assert_eq!(request.await.unwrap().status(), StatusCode::INTERNAL_SERVER_ERROR);
}
