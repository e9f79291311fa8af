//! Single flight: `get_or_compute` on one server and in a cluster.

use super::connect;
use redismutex::blocking::RedisMutex;
use redismutex::{AfterFailover, Error, MAX_RESULT_BYTES};
use redismutex_testkit::server::Profile;
use redismutex_testkit::{Cluster, LONG_LEASE, PATIENCE, Server, eventually};
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::mpsc;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

pub(super) const TTL: Duration = Duration::from_secs(600);

type Outcome = Result<Vec<u8>, Error>;

pub(super) fn await_waiters(mutex: &RedisMutex, key: &str, count: u64) {
    eventually(|| mutex.inspect(key).unwrap().waiting == count);
}

pub(super) fn join<T>(thread: JoinHandle<T>) -> T {
    let begun = Instant::now();
    eventually(|| thread.is_finished());
    assert!(begun.elapsed() < LONG_LEASE / 2, "without a message, it slept until the lease ended");
    thread.join().unwrap()
}

pub(super) fn never() -> Vec<u8> {
    panic!("this caller must not compute")
}

/// Starts a caller that holds the lock until it is sent its outcome.
pub(super) fn start_computing(
    mutex: &RedisMutex,
    key: &'static str,
    ttl: Duration,
) -> (mpsc::Sender<Outcome>, JoinHandle<Outcome>) {
    let (mutex, (finish, outcome), (begin, begun)) =
        (mutex.clone(), mpsc::channel(), mpsc::channel());
    let caller = thread::spawn(move || {
        mutex.try_get_or_compute(key, ttl, || {
            begin.send(()).unwrap();
            outcome.recv().unwrap()
        })
    });
    begun.recv_timeout(PATIENCE).unwrap();
    (finish, caller)
}

fn start_waiting(mutex: &RedisMutex, key: &'static str) -> JoinHandle<Outcome> {
    let mutex = mutex.clone();
    thread::spawn(move || mutex.get_or_compute(key, TTL, never))
}

fn script_calls(server: &Server) -> u64 {
    server.admin().calls("evalsha").unwrap()
}

/// The waiters get the result while a plain mutex, which queued among them, holds the lock.
fn waiters_get_the_result_without_the_lock(url: &str, key: &'static str, ttl: Duration) {
    let mutex = connect(url);
    let (finish, caller) = start_computing(&mutex, key, ttl);
    let mut waiters = vec![start_waiting(&connect(url), key)];
    await_waiters(&mutex, key, 1);
    let plain = connect(url);
    let plain = thread::spawn(move || plain.acquire(key).unwrap());
    await_waiters(&mutex, key, 2);
    waiters.extend([&mutex, &connect(url), &connect(url)].map(|it| start_waiting(it, key)));
    await_waiters(&mutex, key, 5);

    let result: Vec<u8> = (0..=255).collect();
    finish.send(Ok(result.clone())).unwrap();
    let guard = join(plain);
    for caller in waiters.into_iter().chain([caller]) {
        assert_eq!(join(caller).unwrap(), result);
    }
    assert_eq!(mutex.inspect(key).unwrap().waiting, 0);
    guard.release().unwrap();
    let later = mutex.get_or_compute(key, ttl, || "new").unwrap();
    assert_eq!(later, if ttl.is_zero() { b"new".to_vec() } else { result });
}

fn one_successor_computes_after_a_failure(url: &str) {
    static COMPUTED: AtomicU32 = AtomicU32::new(0);
    let mutex = connect(url);
    let (finish, caller) = start_computing(&mutex, "failing", TTL);
    let waiters = [(); 4].map(|()| {
        let mutex = connect(url);
        let compute = || COMPUTED.fetch_add(1, Ordering::SeqCst).to_string();
        thread::spawn(move || mutex.get_or_compute("failing", TTL, compute).unwrap())
    });
    await_waiters(&mutex, "failing", 4);
    finish.send(Err(Error::Interrupted)).unwrap();
    assert!(matches!(join(caller), Err(Error::Interrupted)));
    // Each computation has another result, so equal results come from one computation.
    let results = waiters.map(join);
    assert!(results.iter().all(|result| *result == results[0]), "{results:?}");
}

#[test]
fn callers_share_one_computation_on_one_server() {
    let server = Server::start();
    waiters_get_the_result_without_the_lock(&server.url(), "kept", TTL);
    waiters_get_the_result_without_the_lock(&server.url(), "not kept", Duration::ZERO);
    one_successor_computes_after_a_failure(&server.url());
}

#[test]
fn callers_share_one_computation_in_a_cluster() {
    let cluster = Cluster::start();
    waiters_get_the_result_without_the_lock(&cluster.url(), "a}b", TTL);
    one_successor_computes_after_a_failure(&cluster.url());
}

#[test]
fn hit_costs_one_request_and_result_expires() {
    let server = Server::start();
    let mutex = connect(&server.url());
    assert_eq!(mutex.get_or_compute("empty", TTL, Vec::new).unwrap(), b"");
    let before = script_calls(&server);
    for _ in 0..10 {
        assert_eq!(mutex.get_or_compute("empty", TTL, never).unwrap(), b"");
    }
    assert_eq!(script_calls(&server) - before, 10);
    assert!((1..=600_000).contains(&server.admin().pttl("redismutex:{empty}:result")));

    let ttl = Duration::from_millis(20);
    mutex.get_or_compute("short", ttl, || "old").unwrap();
    eventually(|| mutex.get_or_compute("short", ttl, || "new").unwrap() == b"new");
}

#[test]
fn caller_that_lost_its_lock_stores_nothing() {
    let server = Server::start();
    let mutex = connect(&server.url());
    let (finish, caller) = start_computing(&mutex, "key", TTL);
    assert!(mutex.release_by_force("key").unwrap());
    assert_eq!(mutex.get_or_compute("key", TTL, || "current").unwrap(), b"current");
    finish.send(Ok(b"stale".to_vec())).unwrap();
    assert!(matches!(join(caller), Err(Error::Lost { .. })));
    assert_eq!(mutex.get_or_compute("key", TTL, never).unwrap(), b"current");
}

#[test]
fn each_waiter_has_its_own_block_time() {
    let server = Server::start();
    let mutex = connect(&server.url());
    // Readers would compute side by side, so the setting must not count.
    let (finish, caller) = start_computing(&mutex.clone().shared(), "key", TTL);
    let patient = start_waiting(&mutex, "key");
    await_waiters(&mutex, "key", 1);
    for block_time in [Duration::ZERO, Duration::from_millis(30)] {
        let outcome =
            mutex.clone().shared().with_block_time(block_time).get_or_compute("key", TTL, never);
        assert!(matches!(outcome, Err(Error::BlockTimeExceeded { .. })), "{outcome:?}");
    }
    finish.send(Ok(b"late".to_vec())).unwrap();
    assert_eq!([join(caller).unwrap(), join(patient).unwrap()], [b"late"; 2]);
}

/// A copy for each task would exceed the output buffer limit of a subscribed connection (32 MiB).
#[tokio::test]
async fn cancelled_tasks_disturb_nobody_and_a_process_queues_once() {
    let server = Server::start();
    let builder = redismutex::RedisMutex::builder(server.url()).expiry(LONG_LEASE);
    let mutex = builder.block_time(PATIENCE).connect().await.unwrap();
    let await_state = async |is_held: bool, waiting: u64| {
        let reached = async {
            while mutex
                .inspect("key")
                .await
                .is_ok_and(|it| (it.holder.is_some(), it.waiting) != (is_held, waiting))
            {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        tokio::time::timeout(LONG_LEASE / 2, reached).await.unwrap();
    };
    let start_stuck = || {
        let mutex = mutex.clone();
        tokio::spawn(async move {
            mutex.get_or_compute("key", TTL, std::future::pending::<Vec<u8>>).await
        })
    };
    let computing = start_stuck();
    await_state(true, 0).await;
    let first_waiter = start_stuck();
    await_state(true, 1).await;
    static COMPUTED: AtomicU32 = AtomicU32::new(0);
    let waiters = [(); 100].map(|()| {
        let mutex = mutex.clone();
        let compute =
            async || vec![COMPUTED.fetch_add(1, Ordering::SeqCst) as u8; MAX_RESULT_BYTES];
        tokio::spawn(async move { mutex.get_or_compute("key", TTL, compute).await.unwrap().len() })
    });
    tokio::task::yield_now().await;
    first_waiter.abort();
    assert!(first_waiter.await.unwrap_err().is_cancelled());
    await_state(true, 1).await;
    computing.abort();
    for waiter in waiters {
        assert_eq!(waiter.await.unwrap(), MAX_RESULT_BYTES);
    }
    assert_eq!(COMPUTED.load(Ordering::SeqCst), 1);
    let sent: usize =
        server.admin().info("stats", "total_net_output_bytes").unwrap().parse().unwrap();
    assert!(sent < 10 * MAX_RESULT_BYTES, "{sent}");
    await_state(false, 0).await;
}

#[test]
fn failover_pause_delays_a_computation_unless_the_mutex_skips_it() {
    let server = Server::start();
    let careful = connect(&server.url()).with_block_time(Duration::ZERO);
    let builder = RedisMutex::builder(server.url()).after_failover(AfterFailover::GrantAtOnce);
    let hasty = builder.block_time(PATIENCE).connect().unwrap();
    careful.acquire("key").unwrap().release().unwrap();
    server.restart_empty();
    eventually(|| {
        careful.get_or_compute("key", TTL, never).is_err_and(|it| it.retry_after().is_some())
    });
    assert_eq!(hasty.get_or_compute("key", TTL, || "result").unwrap(), b"result");
    let careful = careful.with_block_time(PATIENCE);
    assert_eq!(careful.get_or_compute("key", TTL, never).unwrap(), b"result");
}

#[test]
fn what_cannot_work_is_refused_with_the_reason() {
    let server = Server::start();
    let mutex = connect(&server.url());
    let refusal =
        |mutex: RedisMutex, ttl| mutex.get_or_compute("key", ttl, never).unwrap_err().to_string();
    assert!(refusal(mutex.clone(), Duration::MAX).contains("ttl"));
    let scriptless = connect(&server.url_as(Profile::NoScripts));
    assert!(refusal(scriptless, TTL).contains("get_or_compute needs scripts"));
    let others = [Server::start(), Server::start()];
    let quorum = RedisMutex::builder(server.url()).node(others[0].url()).node(others[1].url());
    assert!(refusal(quorum.build().unwrap(), TTL).contains("quorum"));
    let reserved = mutex.clone().with_value("~flight:mine").acquire("key");
    assert!(matches!(reserved, Err(Error::Config { .. })));

    let too_large = mutex.get_or_compute("key", TTL, || vec![0; MAX_RESULT_BYTES + 1]);
    assert!(too_large.unwrap_err().to_string().contains("1048577 bytes"));
    assert_eq!(mutex.get_or_compute("key", TTL, || "small").unwrap(), b"small");
}
