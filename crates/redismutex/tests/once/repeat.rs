//! `repeat`, and `Turn::try_run`.

use crate::support::ms;
use crate::{AGE, begun, done, mutex};
use redismutex::{Error, RedisMutex, Schedule};
use redismutex_testkit::{LONG_LEASE, PATIENCE, Proxy, Server, patient};
use std::thread;
use std::time::{Duration, Instant};
use tokio::time::timeout;

type JobError = Box<dyn std::error::Error + Send + Sync>;

fn replica(url: String) -> RedisMutex {
    RedisMutex::builder(patient(url)).expiry(LONG_LEASE).build().unwrap()
}

#[test]
fn replicas_share_the_periods_and_repeat_none() {
    let server = Server::start();
    let take_turns = || {
        let turns = mutex(&server).with_prefix("a:").repeat("k", Duration::from_secs(1));
        let run = |turn: redismutex::blocking::Turn| {
            let due = turn.due();
            turn.try_run(|guard| Ok::<_, Error>((due, guard.key().to_string())))
        };
        turns.take(2).map(|turn| run(turn.unwrap()).unwrap()).collect::<Vec<_>>()
    };
    let mut runs = thread::scope(|scope| {
        [(); 2].map(|()| scope.spawn(take_turns)).map(|it| it.join().unwrap()).concat()
    });
    runs.sort();
    runs.dedup();
    assert_eq!(runs.len(), 4);
    assert!(runs.iter().all(|(_, key)| key == "a:k"));
}

#[test]
fn failed_run_is_tried_again_after_the_retry_delay() {
    let server = Server::start();
    let mutex = mutex(&server);
    let mut turns = mutex.repeat("k", Schedule::from(AGE).retries(1).retry_delay(ms(500)));
    let turn = turns.next().unwrap().unwrap();
    let due = turn.due();
    let failed = turn.try_run(|_| Err::<(), JobError>("no report".into()));
    assert_eq!(failed.unwrap_err().to_string(), "no report");
    assert_eq!(done(mutex.once("k", AGE)).exit_code, Some(1));

    let asked = Instant::now();
    let turn = turns.next().unwrap().unwrap();
    assert!(asked.elapsed() >= ms(500));
    assert_eq!(turn.due(), due);
    turn.try_run(|_| Ok::<_, Error>(())).unwrap();
    assert_eq!(done(mutex.once("k", AGE)).exit_code, Some(0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn turns_outlast_an_outage_and_a_cancelled_wait() {
    let server = Server::start();
    let proxy = Proxy::start(server.address());
    proxy.refuse();
    let mut turns = replica(proxy.url()).repeat("k", AGE);
    assert!(timeout(ms(500), turns.next()).await.is_err());
    proxy.heal();
    let job = tokio::spawn(async move { turns.next().await?.try_run(async |_| Ok(7)).await });
    let ran: Result<_, Error> = timeout(PATIENCE, job).await.unwrap().unwrap();
    assert_eq!(ran.unwrap(), 7);
}

#[cfg(feature = "cron")]
#[tokio::test]
async fn calendar_skips_the_times_before_its_start() {
    let server = Server::start();
    let (mutex, leap_days) = (replica(server.url()), Schedule::cron("0 0 29 2 *").unwrap());
    assert!(timeout(ms(500), mutex.repeat("k", leap_days.clone()).next()).await.is_err());
    assert!(mutex.repeat("k", leap_days.max_late(AGE).unwrap()).next().await.is_ok());
}

#[test]
fn bad_input_is_refused_as_by_once() {
    let server = Server::start();
    let mutex = mutex(&server);
    for (key, period) in [("", AGE), ("k", Duration::ZERO)] {
        let repeated = mutex.repeat(key, period).next().unwrap().unwrap_err();
        assert_eq!(repeated.to_string(), mutex.once(key, period).unwrap_err().to_string());
    }
    drop(begun(mutex.once("k", AGE)));
}
