//! What a lease says about its end, and what watching it costs.

use redismutex::{Error, Loss, RedisMutex};
use redismutex_testkit::{LONG_LEASE, PATIENCE, Server};
use std::pin::{Pin, pin};
use std::task::{Context, Waker};
use std::time::{Duration, Instant};

async fn connect(server: &Server) -> RedisMutex {
    let mutex = RedisMutex::connect(server.url()).await.unwrap();
    mutex.with_expiry(LONG_LEASE).with_block_time(PATIENCE)
}

fn is_ready(future: Pin<&mut impl Future>) -> bool {
    future.poll(&mut Context::from_waker(Waker::noop())).is_ready()
}

#[tokio::test]
async fn spawned_task_stops_when_its_caller_is_cancelled() {
    let server = Server::start();
    let guard = connect(&server).await.acquire("k").await.unwrap();
    let task = tokio::spawn(guard.lease().ended());
    let work = guard.run(|_| std::future::pending::<()>());
    tokio::time::timeout(Duration::from_millis(20), work).await.unwrap_err();
    tokio::time::timeout(PATIENCE, task).await.unwrap().unwrap();
}

#[tokio::test]
async fn loss_that_only_the_release_finds_is_recorded_but_not_signalled() {
    let server = Server::start();
    let guard = connect(&server).await.acquire("k").await.unwrap();
    let lease = guard.lease();
    server.admin().del("k");
    assert!(matches!(guard.run(async |_| ()).await, Err(Error::Lost { .. })));
    assert_eq!(lease.loss(), Some(Loss::TakenAway));
    assert!(is_ready(pin!(lease.ended())) && !is_ready(pin!(lease.lost())));
}

#[tokio::test]
async fn step_of_the_work_costs_no_more_with_many_keys() {
    let server = Server::start();
    let mutex = connect(&server).await;
    let fastest_step = async |keys: usize| {
        let guard = mutex.acquire_all((0..keys).map(|it| format!("{keys}:{it}"))).await.unwrap();
        let mut work = pin!(guard.run(|_| std::future::pending::<()>()));
        let step = |_| {
            let began = Instant::now();
            assert!((0..10).all(|_| !is_ready(work.as_mut())));
            began.elapsed()
        };
        (0..50).map(step).min().unwrap()
    };
    let (few, many) = (fastest_step(2).await, fastest_step(500).await);
    assert!(many < few * 10, "{few:?} with 2 keys, {many:?} with 500");
}
