//! Dropped operations leave nothing behind, and dropping them does not block.
//!
//! Threads and descriptors belong to the whole process, so the tests that count them take turns.

#![cfg(all(feature = "blocking", feature = "tokio"))]
#![allow(clippy::unwrap_used, reason = "a test that cannot go on panics")]

mod support;

use redismutex::{Error, RedisMutex, blocking};
use redismutex_testkit::proxy::{Action, Direction, Rule};
use redismutex_testkit::{LONG_LEASE, PATIENCE, Proxy, Server, eventually, has_procfs};
use std::collections::BTreeMap;
use std::io::{ErrorKind, Read};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};
use support::{RENEWED_LEASE, await_renewal, ms, release_requests, within};
use tokio::runtime::Runtime;
use tokio::time::timeout;

/// The limit for what must not wait for a server, though it may wait for a processor. With
/// `REDISMUTEX_QUIET` set, it may not.
fn at_once() -> Duration {
    if std::env::var_os("REDISMUTEX_QUIET").is_some() { ms(5) } else { ms(150) }
}

/// The shortest of three times: a wait for a server is in each, and a stall only in one.
fn least(time: impl Fn() -> Duration) -> Duration {
    (0..3).map(|_| time()).min().unwrap()
}

fn my_turn() -> MutexGuard<'static, ()> {
    static TURN: Mutex<()> = Mutex::new(());
    TURN.lock().unwrap_or_else(PoisonError::into_inner)
}

fn runtime() -> Runtime {
    tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap()
}

/// Our own threads, by name.
fn threads() -> BTreeMap<String, usize> {
    let mut threads = BTreeMap::new();
    let tasks = redismutex_testkit::own_threads();
    assert!(!tasks.is_empty(), "cannot list /proc/self/task");
    for task in tasks {
        let name = std::fs::read_to_string(task.join("comm")).unwrap_or_default();
        if name.starts_with("redismutex") {
            *threads.entry(name.trim().to_owned()).or_default() += 1;
        }
    }
    threads
}

/// Takes connections and never answers.
struct Silent {
    address: SocketAddr,
    taken: Arc<Mutex<Vec<TcpStream>>>,
}

impl Silent {
    fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let taken = Arc::new(Mutex::new(Vec::new()));
        let taking = Arc::downgrade(&taken);
        std::thread::spawn(move || {
            for stream in listener.incoming().map_while(Result::ok) {
                stream.set_nonblocking(true).unwrap();
                let Some(taking) = taking.upgrade() else { return };
                taking.lock().unwrap().push(stream);
            }
        });
        Self { address, taken }
    }

    fn url(&self) -> String {
        format!("redis://{}", self.address)
    }

    /// How many of its clients have not ended their side yet.
    fn open(&self) -> usize {
        let is_open = |stream: &&TcpStream| {
            let mut stream = *stream;
            loop {
                match stream.read(&mut [0; 1024]) {
                    Ok(0) => return false,
                    Ok(_) => {}
                    Err(error) => return error.kind() == ErrorKind::WouldBlock,
                }
            }
        };
        self.taken.lock().unwrap().iter().filter(is_open).count()
    }
}

impl Drop for Silent {
    fn drop(&mut self) {
        self.taken.lock().unwrap().clear();
        self.taken = Arc::default();
        // Wakes the thread that waits for connections.
        drop(TcpStream::connect(self.address));
    }
}

async fn connect_and_give_up(url: String) {
    for number in 0..50 {
        let patience = Duration::from_micros(number * 400);
        drop(timeout(patience, RedisMutex::connect(&url)).await);
    }
}

#[test]
fn cancelled_connects_leave_nothing() {
    let _turn = my_turn();
    let (server, silent) = (Server::start(), Silent::start());
    let admin = server.admin();
    let runtime = runtime();
    runtime.block_on(async {
        connect_and_give_up(server.bare_url()).await;
        connect_and_give_up(silent.url()).await;
    });
    assert!(within(PATIENCE, || silent.open() == 0), "{} are open", silent.open());
    assert!(within(PATIENCE, || admin.client_count() == 0), "{} are open", admin.client_count());
    let tasks = || runtime.metrics().num_alive_tasks();
    assert!(within(PATIENCE, || tasks() == 0), "{} tasks", tasks());
}

#[test]
fn cancelled_acquires_on_a_silent_server_share_one_attempt() {
    let _turn = my_turn();
    let silent = Silent::start();
    runtime().block_on(async {
        let mutex = RedisMutex::builder(silent.url()).build().unwrap();
        for _ in 0..50 {
            assert!(timeout(ms(5), mutex.acquire("k")).await.is_err());
        }
        assert!(silent.open() <= 2, "{} for one mutex", silent.open());
    });
    assert!(within(PATIENCE, || silent.open() == 0), "{} are open", silent.open());
}

/// How long dropping the last handle takes in async code, after `use_it` has used it.
async fn last_drop_takes(
    silence: impl FnOnce(&Proxy),
    use_it: impl AsyncFnOnce(&RedisMutex),
) -> Duration {
    let server = Server::start();
    let proxy = Proxy::start(server.address());
    let mutex = RedisMutex::builder(proxy.bare_url())
        .expiry(RENEWED_LEASE)
        .block_time(PATIENCE)
        .build()
        .unwrap();
    let guard = mutex.acquire("held").await.unwrap();
    let other = mutex.acquire("other").await.unwrap();
    silence(&proxy);
    use_it(&mutex).await;
    let begun = Instant::now();
    drop((guard, mutex, other));
    begun.elapsed()
}

#[test]
fn last_drop_in_a_task_never_waits() {
    let _turn = my_turn();
    let silent = least(|| {
        runtime().block_on(last_drop_takes(|proxy| proxy.blackhole(Direction::Both), async |_| {}))
    });
    assert!(silent < at_once(), "{silent:?} on a silent server");
    let try_once = async |mutex: &RedisMutex| drop(timeout(ms(300), mutex.acquire("k")).await);
    let gone = least(|| runtime().block_on(last_drop_takes(Proxy::cut, try_once)));
    assert!(gone < at_once(), "{gone:?} without a server");
}

/// As any executor does that is not tokio's.
fn poll_to_the_end<T>(future: impl Future<Output = T>) -> T {
    let mut future = pin!(future);
    let mut context = Context::from_waker(Waker::noop());
    loop {
        if let Poll::Ready(value) = future.as_mut().poll(&mut context) {
            return value;
        }
        std::thread::sleep(ms(1));
    }
}

#[test]
fn last_drop_in_a_task_of_another_executor_never_waits() {
    let _turn = my_turn();
    let silent = least(|| {
        poll_to_the_end(last_drop_takes(|proxy| proxy.blackhole(Direction::Both), async |_| {}))
    });
    assert!(silent < at_once(), "{silent:?} on a silent server");
    let try_once = async |mutex: &RedisMutex| {
        drop(mutex.clone().with_block_time(ms(100)).acquire("k").await);
    };
    let gone = least(|| poll_to_the_end(last_drop_takes(Proxy::cut, try_once)));
    assert!(gone < at_once(), "{gone:?} without a server");
}

/// The job's own mutex is dropped with it, in the task that had the time limit.
#[test]
fn job_with_a_mutex_of_its_own_ends_at_its_time_limit() {
    let _turn = my_turn();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let time = || {
        let begun = Instant::now();
        runtime.block_on(async {
            let job = async {
                // Nobody listens there.
                let mutex = RedisMutex::builder("redis://127.0.0.1:1").build()?;
                mutex.acquire("k").await.map(drop)
            };
            let ended: Result<Result<(), Error>, _> = timeout(ms(100), job).await;
            assert!(ended.is_err(), "{ended:?}");
        });
        begun.elapsed()
    };
    let took = least(time);
    assert!(took < ms(100) + at_once(), "{took:?}");
}

#[test]
fn process_has_two_threads_and_each_mutex_two_connections() {
    if !has_procfs("the count of threads and connections") {
        return;
    }
    let _turn = my_turn();
    // Threads of the tests before end once everything has been given back.
    assert!(within(PATIENCE, || threads().is_empty()), "left: {:?}", threads());
    let server = Server::start();
    let admin = server.admin();
    let runtime = runtime();

    let asyncs: Vec<_> = runtime.block_on(async {
        let mut all = Vec::new();
        for number in 0..10 {
            let mutex = RedisMutex::builder(server.bare_url())
                .expiry(RENEWED_LEASE)
                .block_time(PATIENCE)
                .connect()
                .await
                .unwrap();
            let guard = mutex.clone().acquire(format!("async{number}")).await.unwrap();
            all.push((guard, mutex));
        }
        all
    });
    let blockings: Vec<_> = (0..10)
        .map(|number| {
            let mutex = blocking::RedisMutex::builder(server.bare_url())
                .expiry(RENEWED_LEASE)
                .block_time(PATIENCE)
                .connect()
                .unwrap();
            (mutex.clone().acquire(format!("blocking{number}")).unwrap(), mutex)
        })
        .collect();
    // The first renewal of a mutex opens its second connection.
    eventually(|| admin.client_count() == 40);
    await_renewal(|| blockings[9].0.remaining());
    let named = |name: &str| threads().get(name).copied().unwrap_or(0);
    // A helper thread has its parent's name until it first runs.
    let has_two = || (named("redismutex-io"), named("redismutex-time")) == (1, 1);
    assert!(within(PATIENCE, has_two), "{:?}", threads());
    // A helper and the thread for events come and go.
    assert!(within(PATIENCE, || threads().values().sum::<usize>() <= 3), "{:?}", threads());
    assert_eq!(admin.client_count(), 40);
    assert!(asyncs.iter().all(|(guard, _)| guard.is_valid()));
    assert!(blockings.iter().all(|(guard, _)| guard.is_valid()));
    drop((asyncs, blockings, runtime));
    assert!(within(PATIENCE, || threads().is_empty()), "left: {:?}", threads());
    assert!(within(PATIENCE, || admin.client_count() == 0), "{}", admin.client_count());
}

/// What is owed when the last handle goes is given back all the same, by a thread that outlives it.
#[test]
fn guard_dropped_last_is_given_back_when_the_server_is_back() {
    let _turn = my_turn();
    let server = Server::start();
    let proxy = Proxy::start(server.address());
    let lost = proxy.rule(Rule::when(release_requests()).first(1).then(Action::CloseBefore));
    runtime().block_on(async {
        let mutex = RedisMutex::builder(proxy.bare_url()).expiry(LONG_LEASE).build().unwrap();
        drop(mutex.acquire("k").await.unwrap());
    });
    assert!(lost.wait_fired(PATIENCE));
    assert!(within(LONG_LEASE / 2, || !server.admin().exists("k")), "long before its lease ends");
    if has_procfs("the end of the thread that releases") {
        assert!(within(PATIENCE, || threads().is_empty()), "left: {:?}", threads());
    }
}
