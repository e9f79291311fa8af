//! Wherever a guard is dropped, its key is released long before the lease ends.

use crate::{ms, soon};
use redismutex::{Guard, RedisMutex};
use redismutex_testkit::{Admin, LONG_LEASE, PATIENCE, Proxy, Server, child, eventually};
use std::path::PathBuf;
use std::time::Duration;
use tokio::runtime::Runtime;

fn runtime() -> Runtime {
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap()
}

fn mutex(url: String) -> RedisMutex {
    RedisMutex::builder(url).expiry(LONG_LEASE).block_time(PATIENCE).build().unwrap()
}

struct Bench {
    admin: Admin,
    mutex: RedisMutex,
    runtime: Runtime,
    server: Server,
}

impl Bench {
    fn new() -> Self {
        let server = Server::start();
        let mutex = mutex(server.bare_url());
        Self { admin: server.admin(), mutex, runtime: runtime(), server }
    }

    fn guard(&self) -> Guard {
        let guard = self.runtime.block_on(self.mutex.acquire("k")).unwrap();
        assert!(self.admin.exists("k"));
        guard
    }

    fn assert_free_soon(&self) {
        assert!(soon(|| !self.admin.exists("k")), "held for {} ms yet", self.admin.pttl("k"));
    }
}

#[test]
fn a_guard_dropped_inside_a_runtime_gives_back() {
    let bench = Bench::new();
    let guard = bench.guard();
    bench.runtime.block_on(async move { drop(guard) });
    bench.assert_free_soon();
}

/// The watchdog ended with the last handle, before the release had failed.
#[test]
fn failed_release_is_retried_after_the_mutex_is_gone() {
    let (server, runtime) = (Server::start(), runtime());
    let guard = runtime.block_on(mutex(server.url()).acquire("k")).unwrap();
    let admin = server.admin();
    admin.cmd(&["CONFIG", "SET", "min-replicas-to-write", "1"]);
    runtime.block_on(guard.release()).unwrap_err();
    std::thread::sleep(ms(100));
    admin.cmd(&["CONFIG", "SET", "min-replicas-to-write", "0"]);
    assert!(soon(|| !admin.exists("k")), "held for {} ms yet", admin.pttl("k"));
}

#[test]
fn a_guard_dropped_on_a_plain_thread_gives_back() {
    let bench = Bench::new();
    let guard = bench.guard();
    std::thread::spawn(move || drop(guard)).join().unwrap();
    bench.assert_free_soon();
}

#[test]
fn a_guard_in_a_task_of_a_runtime_that_ends_gives_back() {
    let bench = Bench::new();
    let guard = bench.guard();
    let another = runtime();
    another.spawn(async move {
        let _guard = guard;
        std::future::pending::<()>().await;
    });
    another.block_on(tokio::task::yield_now());
    drop(another);
    bench.assert_free_soon();
}

#[test]
fn a_guard_dropped_when_its_runtime_is_gone_gives_back() {
    let Bench { admin, mutex, runtime, server } = Bench::new();
    let guard = runtime.block_on(mutex.acquire("k")).unwrap();
    drop(runtime);
    drop(guard);
    assert!(soon(|| !admin.exists("k")));
    drop((mutex, server));
}

#[test]
fn a_guard_that_outlives_its_mutex_gives_back() {
    let Bench { admin, mutex, runtime, server } = Bench::new();
    let guard = runtime.block_on(mutex.acquire("k")).unwrap();
    drop(mutex);
    assert!(guard.is_valid());
    drop(guard);
    assert!(soon(|| !admin.exists("k")));
    drop(server);
}

/// Takes more locks than a server can release with one read, and waits until it is paused.
async fn many_guards(url: String) -> Vec<Guard> {
    let builder = RedisMutex::builder(url).expiry(LONG_LEASE).reply_timeout(PATIENCE);
    let (mutex, mut guards) = (builder.connect().await.unwrap(), Vec::new());
    for number in 0..200 {
        guards.push(mutex.acquire(format!("job:{number:0100}")).await.unwrap());
    }
    child::say("holding");
    let paused = PathBuf::from(std::env::var("PAUSED").unwrap());
    eventually(|| paused.exists());
    guards
}

#[test]
#[ignore = "runs in a child process"]
fn worker() {
    let Some(role) = child::role() else { return };
    let url = std::env::var("URL").unwrap();
    let runtime = runtime();
    match &*role {
        "async" => runtime.block_on(async {
            let _guard = mutex(url).acquire("k").await.unwrap();
            child::say("holding");
        }),
        #[cfg(feature = "blocking")]
        "blocking" => {
            let builder = redismutex::blocking::RedisMutex::builder(url)
                .expiry(LONG_LEASE)
                .block_time(PATIENCE);
            let _guard = builder.connect().unwrap().acquire("k").unwrap();
            child::say("holding");
        }
        // Nobody waits for the answer to what is given back last.
        "hasty" => {
            let mutex = mutex(url);
            let guard = runtime.block_on(mutex.acquire("k")).unwrap();
            child::say("holding");
            drop(runtime);
            drop(guard);
        }
        // The task that reads the connection ends before the one that holds.
        "tasks" => runtime.block_on(async {
            let mutex = mutex(url);
            mutex.acquire("before").await.unwrap().release().await.unwrap();
            let (holds, is_held) = tokio::sync::oneshot::channel();
            tokio::spawn(async move {
                let _guard = mutex.acquire("k").await.unwrap();
                holds.send(()).unwrap();
                std::future::pending::<()>().await;
            });
            is_held.await.unwrap();
            child::say("holding");
        }),
        // The runtime gets round to nothing between two releases and the end.
        "exits" => runtime.block_on(async {
            let mutex = mutex(url);
            let guards = [mutex.acquire("other").await.unwrap(), mutex.acquire("k").await.unwrap()];
            child::say("holding");
            guards.into_iter().for_each(drop);
            std::process::exit(0);
        }),
        "many, exits" => runtime.block_on(async {
            drop(many_guards(url).await);
            std::process::exit(0);
        }),
        // As under `#[tokio::main]`, the mutex is dropped where it may not block.
        "many, returns" => runtime.block_on(async { drop(many_guards(url).await) }),
        "many, in a task" => Runtime::new().unwrap().block_on(async {
            let (holds, is_held) = tokio::sync::oneshot::channel();
            tokio::spawn(async move {
                let _guards = many_guards(url).await;
                holds.send(()).unwrap();
                std::future::pending::<()>().await;
            });
            is_held.await.unwrap();
        }),
        other => panic!("no such role: {other}"),
    }
}

/// The process ends right after the guard is dropped, at the end of `main`.
fn ends_while_holding(role: &str, slowness: Duration) {
    let server = Server::start();
    let proxy = Proxy::start(server.address());
    proxy.delay_all(slowness);
    let holder = child::spawn("dropped::worker", role, &[("URL", &proxy.bare_url())]);
    assert!(holder.heard("holding", PATIENCE));
    assert!(holder.wait(LONG_LEASE / 2).expect("its end is not held up for long").success());
    let admin = server.admin();
    assert!(
        soon(|| !admin.exists("k")),
        "{role}, {slowness:?} away, is dead and holds for {} ms",
        admin.pttl("k")
    );
}

#[test]
fn a_process_that_ends_while_holding_gives_back() {
    for role in ["async", "blocking", "hasty", "tasks", "exits"] {
        for slowness in [ms(0), ms(20)] {
            ends_while_holding(role, slowness);
        }
    }
}

/// A server that fails to write a reply discards the requests that it has not read yet.
#[test]
#[cfg(all(target_os = "linux", target_env = "gnu"))]
fn a_process_that_ends_after_many_drops_leaves_no_lock() {
    let left = ["many, exits", "many, returns", "many, in a task"].map(|role| {
        let server = Server::start();
        let file = server.dir().join("paused");
        let env = [("URL", &*server.bare_url()), ("PAUSED", file.to_str().unwrap())];
        let holder = child::spawn("dropped::worker", role, &env);
        assert!(holder.heard("holding", PATIENCE));
        let paused = server.pause();
        std::fs::write(&file, "").unwrap();
        let early_end = holder.wait(ms(500));
        paused.resume();
        assert!(early_end.or_else(|| holder.wait(PATIENCE)).unwrap().success(), "{role}");
        server.admin().keys_matching("job:*").len()
    });
    assert_eq!(left, [0; 3]);
}

#[test]
fn a_silent_server_does_not_keep_a_thread_from_ending() {
    let bench = Bench::new();
    let guard = bench.guard();
    let (_paused, started) = (bench.server.pause(), std::time::Instant::now());
    std::thread::spawn(move || drop(guard)).join().unwrap();
    assert!(started.elapsed() < LONG_LEASE / 2);
}
