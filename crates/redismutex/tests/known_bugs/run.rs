//! `run`: the work knows its fence, stops on loss, and ends with a release.

use redismutex::{Error, RedisMutex};
use redismutex_testkit::{LONG_LEASE, Server};
use std::future::ready;

fn mutex(server: &Server) -> RedisMutex {
    RedisMutex::builder(server.url()).expiry(LONG_LEASE).build().unwrap()
}

#[tokio::test]
async fn work_gets_the_fence_of_a_single_key() {
    let server = Server::start();
    let mutex = mutex(&server);
    let guard = mutex.acquire("a").await.unwrap();
    let fence = guard.fence().unwrap();
    let seen = tokio::spawn(guard.run(async |lease| lease.fence())).await.unwrap();
    assert_eq!(seen.unwrap(), Some(fence));
    for (keys, has_fence) in [(&["a"][..], true), (&["a", "b"], false)] {
        let guard = mutex.try_acquire_all(keys).await.unwrap().unwrap();
        let seen = tokio::spawn(guard.run(async |lease| lease.fence())).await.unwrap();
        assert_eq!(seen.unwrap().is_some(), has_fence);
    }
    assert!(!server.admin().exists("a") && !server.admin().exists("b"));
}

#[tokio::test]
async fn lost_guard_does_not_call_the_work() {
    let server = Server::start();
    let mut guard = mutex(&server).acquire("a").await.unwrap();
    server.admin().del("a");
    guard.extend(LONG_LEASE).await.unwrap_err();
    let mut was_called = false;
    let outcome = guard.run(|_| ready(std::mem::replace(&mut was_called, true))).await;
    assert!(matches!(outcome, Err(Error::Lost { .. })) && !was_called, "{outcome:?}");
}

#[tokio::test]
async fn error_of_the_work_precedes_that_of_releasing_several_keys() {
    let server = Server::start();
    for (outcome, expected) in [(Err("out of paper"), "out of paper"), (Ok(()), "no longer ours")] {
        let guard = mutex(&server).acquire_all(["a", "b"]).await.unwrap();
        let work = async |_| {
            server.admin().del("b");
            outcome.map_err(Box::<dyn std::error::Error>::from)
        };
        let error = guard.try_run(work).await.unwrap_err();
        assert!(error.to_string().contains(expected), "{error}");
        assert!(!server.admin().exists("a"));
    }
}

#[tokio::test]
async fn work_on_several_keys_keeps_its_value_if_the_server_is_gone() {
    let server = Server::start();
    let guard = mutex(&server).acquire_all(["a", "b"]).await.unwrap();
    guard.run(async |_| server.kill9()).await.unwrap();
}
