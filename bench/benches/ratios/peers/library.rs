//! The Rust libraries and floors, behind one interface.

use super::calls::{COMMAND, FLOCK};
use super::contender::{RSLOCK_1_MS, RSLOCK_3_MS};
use redis::Connection;
use redismutex::{Guard, RedisMutex, blocking};
use redismutex_bench::floor::{compare_and_delete, connect};
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// The lease and the longest wait. No workload reaches it.
const EXPIRY: Duration = Duration::from_secs(60);
const TOKEN: &str = "f81d4fae-7dec-4d0a-a765-00a0c91e6bf6";

/// A library, connected to one URL. The futures of a blocking library are ready when first polled.
#[expect(clippy::large_enum_variant, reason = "a worker has one, and a box would cost a peer time")]
pub(super) enum Library {
    Async {
        mutex: RedisMutex,
        drops: bool,
    },
    Blocking(blocking::RedisMutex),
    Rslock(rslock::LockManager),
    /// The floor for free locks.
    SetNx(Mutex<Connection>, redis::Script),
    /// The floor for busy locks: the holder has the only element of a list. `BLPOP` blocks, so each
    /// client takes a connection from the pool.
    Blpop {
        url: String,
        pool: Mutex<Vec<Connection>>,
    },
    /// The command line, which only makes whole calls. So does its peer.
    Command {
        url: String,
    },
    Flock,
}

/// One or more locks that are held.
pub(super) enum Held {
    Async(Guard),
    Blocking(blocking::Guard),
    All(blocking::MultiGuard),
    Rslock(rslock::Lock),
    Key(String),
    Keys(Vec<String>),
    Element(String, Connection),
}

pub(super) fn is_async(name: &str) -> bool {
    matches!(name, "async" | "async, drop" | "production" | "rslock" | RSLOCK_1_MS | RSLOCK_3_MS)
}

impl Library {
    pub(super) async fn connect(name: &str, url: &str) -> Self {
        // The relay is plain TCP, which a user would tell the library.
        let ours = format!("{url}?batch=true");
        match name {
            "async" | "async, drop" => {
                let builder = RedisMutex::builder(ours).expiry(EXPIRY).block_time(EXPIRY);
                let mutex = builder.connect().await.expect("a mutex");
                Self::Async { mutex, drops: name != "async" }
            }
            "production" => {
                // The URL has the settings, which a value in code would override.
                let mutex = RedisMutex::builder(url).block_time(EXPIRY).connect().await;
                Self::Async { mutex: mutex.expect("a mutex"), drops: false }
            }
            "blocking" => {
                let builder = blocking::RedisMutex::builder(ours).expiry(EXPIRY).block_time(EXPIRY);
                Self::Blocking(builder.connect().expect("a mutex"))
            }
            "rslock" => Self::Rslock(rslock::LockManager::new(vec![url])),
            RSLOCK_1_MS | RSLOCK_3_MS => {
                let mut manager = rslock::LockManager::new(vec![url]);
                let delay = Duration::from_millis(if name == RSLOCK_1_MS { 1 } else { 3 });
                // rslock does not pause after its last try, so the tries must not run out.
                manager.set_retry(u32::MAX, delay);
                Self::Rslock(manager)
            }
            "SET NX" => Self::SetNx(connect(url).into(), compare_and_delete()),
            "BLPOP" => Self::Blpop { url: url.to_owned(), pool: Mutex::default() },
            COMMAND => Self::Command { url: url.to_owned() },
            FLOCK => Self::Flock,
            other => panic!("no such library: {other}"),
        }
    }

    pub(super) fn is_ours(&self) -> bool {
        matches!(self, Self::Async { .. } | Self::Blocking(_))
    }

    pub(super) fn is_async(&self) -> bool {
        matches!(self, Self::Async { .. } | Self::Rslock(_))
    }

    pub(super) async fn acquire(&self, key: &str) -> Held {
        match self {
            Self::Async { mutex, .. } => Held::Async(mutex.acquire(key).await.expect("the lock")),
            Self::Blocking(mutex) => Held::Blocking(mutex.acquire(key).expect("the lock")),
            Self::Rslock(manager) => {
                Held::Rslock(manager.acquire_no_guard(key, EXPIRY).await.expect("the lock"))
            }
            Self::SetNx(connection, _) => {
                let mut connection = connection.lock().expect("no panic");
                set_nx(key).query::<String>(&mut connection).expect("a free lock");
                Held::Key(key.to_owned())
            }
            Self::Blpop { url, pool } => {
                let idle = pool.lock().expect("no panic").pop();
                let mut connection = idle.unwrap_or_else(|| connect(&**url));
                let mut blpop = redis::cmd("BLPOP");
                let popped = blpop.arg(key).arg(EXPIRY.as_secs()).query(&mut connection);
                let (key, _): (String, String) = popped.expect("the element");
                Held::Element(key, connection)
            }
            Self::Command { .. } | Self::Flock => unreachable!("a command releases its own lock"),
        }
    }

    /// Acquires free locks: in one call if the library blocks, otherwise with a task for each.
    pub(super) async fn acquire_many(self: &Arc<Self>, keys: Vec<String>) -> Vec<Held> {
        match &**self {
            Self::Blocking(mutex) => vec![Held::All(mutex.acquire_all(keys).expect("free locks"))],
            Self::SetNx(connection, _) => {
                let mut pipeline = redis::pipe();
                for key in &keys {
                    pipeline.add_command(set_nx(key));
                }
                let mut connection = connection.lock().expect("no panic");
                pipeline.query::<Vec<String>>(&mut connection).expect("free locks");
                vec![Held::Keys(keys)]
            }
            _ => {
                let acquire = |key: String| {
                    let library = self.clone();
                    async move { library.acquire(&key).await }
                };
                self.together(keys.into_iter().map(acquire)).await
            }
        }
    }

    pub(super) async fn release(&self, held: Held) {
        match (self, held) {
            (Self::Async { drops: true, .. }, held) => drop(held),
            (_, Held::Async(guard)) => guard.release().await.expect("still held"),
            (_, Held::Blocking(guard)) => guard.release().expect("still held"),
            (_, Held::All(guard)) => guard.release().expect("still held"),
            (Self::Rslock(manager), Held::Rslock(lock)) => manager.unlock(&lock).await,
            (Self::SetNx(connection, script), Held::Key(key)) => {
                let mut connection = connection.lock().expect("no panic");
                assert_eq!(script.key(key).arg(TOKEN).invoke(&mut *connection).ok(), Some(1));
            }
            (Self::SetNx(connection, _), Held::Keys(keys)) => {
                let mut connection = connection.lock().expect("no panic");
                redis::cmd("DEL").arg(keys).exec(&mut connection).expect("a reply");
            }
            (Self::Blpop { pool, .. }, Held::Element(key, mut connection)) => {
                redis::cmd("RPUSH").arg(key).arg(1).exec(&mut connection).expect("a reply");
                pool.lock().expect("no panic").push(connection);
            }
            _ => unreachable!("a library releases only its own locks"),
        }
    }

    /// Waits until the server has confirmed every release. Only a drop returns before that.
    pub(super) async fn flush(&self) {
        if let Self::Async { mutex, drops: true } = self {
            assert!(mutex.flush().await, "a release was not confirmed");
        }
    }

    /// Runs `clients` concurrently, as tasks or as threads.
    pub(super) async fn together<T: Send + 'static>(
        &self,
        clients: impl Iterator<Item = impl Future<Output = T> + Send + 'static>,
    ) -> Vec<T> {
        if !self.is_async() {
            let threads =
                Vec::from_iter(clients.map(|client| std::thread::spawn(|| finish(client))));
            return threads.into_iter().map(|thread| thread.join().expect("no panic")).collect();
        }
        let mut results = Vec::new();
        for task in Vec::from_iter(clients.map(tokio::spawn)) {
            results.push(task.await.expect("no panic"));
        }
        results
    }
}

/// Runs a future that never suspends.
pub(super) fn finish<T>(work: impl Future<Output = T>) -> T {
    use std::task::{Context, Poll, Waker};
    match std::pin::pin!(work).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(result) => result,
        Poll::Pending => panic!("a blocking library suspended"),
    }
}

fn set_nx(key: &str) -> redis::Cmd {
    let mut set = redis::cmd("SET");
    set.arg(key).arg(TOKEN).arg("NX").arg("PX").arg(EXPIRY.as_secs() * 1000);
    set
}
