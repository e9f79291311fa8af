//! `OnUnavailable::Run`: requests are served while the server grants no lock.

use crate::{Job, Key, mutex, path_of, send, sending, with_layer};
use axum::http::StatusCode;
use axum::routing::get;
use axum::{Extension, Router};
use redismutex::{Lease, RedisMutex};
use redismutex_testkit::{LONG_LEASE, PATIENCE, Proxy, Server};
use redismutex_tower::{MutexLayer, OnUnavailable};
use std::time::{Duration, Instant};

fn optional(mutex: RedisMutex) -> MutexLayer<Key> {
    MutexLayer::new(mutex, path_of as Key).on_unavailable(OnUnavailable::Run)
}

/// Answers 200 under a lock, and 202 without one.
fn telling(layer: MutexLayer<Key>) -> Router {
    let tell = async |lease: Option<Extension<Lease>>| match lease {
        Some(_) => StatusCode::OK,
        None => StatusCode::ACCEPTED,
    };
    Router::new().route("/{name}", get(tell)).layer(layer)
}

async fn until_status(app: &Router, wanted: StatusCode) {
    let began = Instant::now();
    while send(app, "/a").await.status() != wanted {
        assert!(began.elapsed() < PATIENCE, "never {wanted}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

#[tokio::test]
async fn request_without_its_lock_does_not_get_the_lease_of_an_outer_layer() {
    let (up, down) = (Server::start(), Server::start());
    down.kill9();
    let app = telling(optional(mutex(&down))).layer(MutexLayer::new(mutex(&up), path_of as Key));
    assert_eq!(send(&app, "/a").await.status(), StatusCode::ACCEPTED);
}

#[tokio::test]
async fn setting_of_the_mutex_does_not_turn_it_on() {
    let server = Server::start();
    server.kill9();
    let mutex = mutex(&server).with_on_unavailable(redismutex::OnUnavailable::Compute);
    let app = telling(MutexLayer::new(mutex, path_of as Key));
    assert_eq!(send(&app, "/a").await.status(), StatusCode::SERVICE_UNAVAILABLE);
}

mod timed {
    use super::*;

    #[tokio::test]
    async fn wrong_settings_are_errors() {
        let server = Server::start();
        let url = server.url();
        let wrong_login = url.replace("://", "://nobody:wrong@");
        for url in [wrong_login, format!("{url}&acknowledged_by=1")] {
            let app = telling(optional(RedisMutex::builder(&url).build().unwrap()));
            assert!(send(&app, "/a").await.status().is_server_error(), "{url}");
        }
    }

    /// An address leads to a replica for some time in each failover.
    #[tokio::test]
    async fn replica_is_an_outage() {
        let server = Server::start();
        let replica = Server::replica_of(&server);
        let app = telling(optional(mutex(&replica)));
        assert_eq!(send(&app, "/a").await.status(), StatusCode::ACCEPTED);
    }

    #[tokio::test]
    async fn only_the_first_request_of_a_stall_waits_and_the_rate_applies_again() {
        let server = Server::start();
        let mutex = RedisMutex::builder(server.bare_url()).expiry(LONG_LEASE).build().unwrap();
        let rate = mutex.with_limit(1).with_min_hold(Duration::from_secs(50));
        let app = telling(optional(rate).wait(Duration::from_millis(100)));
        assert_eq!(send(&app, "/a").await.status(), StatusCode::OK);
        assert_eq!(send(&app, "/a").await.status(), StatusCode::CONFLICT);
        let stopped = server.pause();
        let began = Instant::now();
        for _ in 0..50 {
            assert_eq!(send(&app, "/a").await.status(), StatusCode::ACCEPTED);
        }
        assert!(began.elapsed() < Duration::from_millis(2500), "{:?}", began.elapsed());
        drop(stopped);
        until_status(&app, StatusCode::CONFLICT).await;
    }

    #[tokio::test]
    async fn clients_that_hang_up_do_not_get_the_next_one_past_the_limit() {
        let server = Server::start();
        let proxy = Proxy::start(server.address());
        let app = telling(optional(RedisMutex::connect(proxy.bare_url()).await.unwrap()));
        let _guard = mutex(&server).acquire("/a").await.unwrap();
        proxy.delay_all(Duration::from_millis(150));
        let began = Instant::now();
        let requests: Vec<_> = (0..30).map(|_| sending(&app, "/a")).collect();
        tokio::time::sleep(Duration::from_millis(100)).await;
        for request in requests {
            request.abort();
            drop(request.await);
        }
        let status = send(&app, "/a").await.status();
        // This takes 0.4 s, so only a stall makes room for a second of silence.
        let has_stalled = began.elapsed() >= Duration::from_secs(1);
        assert!(status == StatusCode::CONFLICT || has_stalled, "{status}");
    }

    #[tokio::test]
    async fn full_server_does_not_let_a_waiter_past_a_holder() {
        let server = Server::start();
        let _guard = mutex(&server).acquire("/a").await.unwrap();
        server.admin().config_set("maxmemory", "1");
        let app = telling(optional(mutex(&server)).wait(Duration::from_millis(500)));
        assert_eq!(send(&app, "/a").await.status(), StatusCode::CONFLICT);
        assert_eq!(send(&app, "/b").await.status(), StatusCode::ACCEPTED);
    }

    #[tokio::test]
    async fn first_request_after_the_return_asks_the_server() {
        let server = Server::start();
        let proxy = Proxy::start(server.address());
        let app = telling(optional(RedisMutex::connect(proxy.url()).await.unwrap()));
        let _guard = mutex(&server).acquire("/a").await.unwrap();
        proxy.cut();
        assert_eq!(send(&app, "/a").await.status(), StatusCode::ACCEPTED);
        proxy.heal();
        tokio::time::sleep(Duration::from_secs(3)).await;
        assert_eq!(send(&app, "/a").await.status(), StatusCode::CONFLICT);
    }

    #[tokio::test]
    async fn request_that_has_begun_survives_a_loss_and_a_failed_release() {
        let (server, job) = (Server::start(), Job::default());
        let short = mutex(&server).with_expiry(Duration::from_secs(1));
        let app = with_layer(&job, optional(short));
        let request = sending(&app, "/a");
        job.begun.notified().await;
        server.kill9();
        tokio::time::sleep(Duration::from_millis(1500)).await;
        job.end.notify_one();
        assert_eq!(request.await.unwrap().status(), StatusCode::OK);
    }
}
