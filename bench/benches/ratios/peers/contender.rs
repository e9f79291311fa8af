//! The libraries that are compared, and their worker processes.

use super::CONTENDED;
use redismutex_bench::results::{Language, Role};
use redismutex_bench::worker::{self, Worker};
use redismutex_testkit::{Server, random_key};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");
pub(super) const PROCESSES: usize = 4;

/// The name of the floor for free locks, and of that for busy locks.
pub(super) const SET_NX: &str = "SET NX";
pub(super) const BLPOP: &str = "BLPOP";

/// rslock pauses for a random whole number of milliseconds below its retry delay. A delay of 1 ms
/// therefore retries at once, and one of 3 ms pauses for 1 ms on average.
pub(super) const RSLOCK_1_MS: &str = "rslock, retry delay 1 ms";
pub(super) const RSLOCK_3_MS: &str = "rslock, retry delay 3 ms";
/// Before the name of an async Rust library, this selects the runtime of `#[tokio::main]`.
pub(super) const THREADED: &str = "threaded ";
const SHORT_LOCK: &str = "Lock, timeout=5";
const NOT_WAITING: &str = "wait_for_release=False";
const PATCHED: &str = "patch_redis_py";
const VERSION_1: &str = "redismutex 1.0.0";
/// Our variants that the page does not show. They run only half of the rounds.
const MINOR: [&str; 3] = ["blocking", NOT_WAITING, SHORT_LOCK];

/// Each library with its poll interval in milliseconds, or 0 if the server wakes waiters.
/// The first of each language is the one in the page's leading table.
const LIBRARIES: [(Language, &str, Role, u64); 25] = [
    (Language::Rust, "async", Role::Ours, 0),
    (Language::Rust, "async, drop", Role::Ours, 0),
    (Language::Rust, "blocking", Role::Ours, 0),
    (Language::Rust, "rslock", Role::Peer, 200),
    (Language::Rust, RSLOCK_1_MS, Role::Peer, 1),
    (Language::Rust, RSLOCK_3_MS, Role::Peer, 3),
    (Language::Rust, SET_NX, Role::Floor, 0),
    (Language::Rust, BLPOP, Role::Floor, 0),
    (Language::Python, "native", Role::Ours, 0),
    (Language::Python, NOT_WAITING, Role::Ours, 0),
    (Language::Python, "Lock", Role::Ours, 0),
    (Language::Python, SHORT_LOCK, Role::Ours, 0),
    (Language::Python, PATCHED, Role::Ours, 0),
    (Language::Python, "client", Role::Ours, 0),
    (Language::Python, "redis-py", Role::Peer, 100),
    (Language::Python, "python-redis-lock", Role::Peer, 0),
    (Language::Python, VERSION_1, Role::Peer, 500),
    (Language::Python, SET_NX, Role::Floor, 0),
    (Language::Python, BLPOP, Role::Floor, 0),
    (Language::Asyncio, "aio.RedisMutex", Role::Ours, 0),
    (Language::Asyncio, "aio.Lock", Role::Ours, 0),
    (Language::Asyncio, "redis.asyncio", Role::Peer, 100),
    (Language::Asyncio, "redis-fifo-lock", Role::Peer, 0),
    (Language::Gevent, "native", Role::Ours, 0),
    (Language::Gevent, "redis-py", Role::Peer, 100),
];

/// A library and its worker processes.
pub(super) struct Contender {
    pub(super) language: Language,
    pub(super) name: &'static str,
    pub(super) role: Role,
    pub(super) poll: Duration,
    /// Empty until [`Self::start`], and again after a failure.
    pub(super) workers: Vec<Worker>,
    /// How often [`Self::phase`] was called.
    phases: u32,
}

impl Contender {
    pub(super) fn all() -> Vec<Self> {
        let new = |(language, name, role, poll)| {
            let poll = Duration::from_millis(poll);
            Self { language, name, role, poll, workers: Vec::new(), phases: 0 }
        };
        LIBRARIES.map(new).into()
    }

    /// Whether this library is measured in `workload`, whose floor is `floor`.
    pub(super) fn enters(&self, workload: &str, floor: &str) -> bool {
        match self.name {
            SET_NX | BLPOP => self.name == floor,
            // These differ from another library only while a lock is busy.
            RSLOCK_1_MS | RSLOCK_3_MS | SHORT_LOCK => workload == CONTENDED,
            // The patch adds to the CPU time of `Lock`, and waits as `Lock` does.
            PATCHED => matches!(workload, "one-lock" | CONTENDED),
            // A round of the other workloads takes seconds with this peer.
            VERSION_1 => matches!(workload, "one-lock" | "hand-off" | CONTENDED),
            _ => true,
        }
    }

    /// How many of a workload's `rounds` this library runs.
    pub(super) fn share_of(&self, rounds: usize) -> usize {
        if MINOR.contains(&self.name) { rounds.div_ceil(2) } else { rounds }
    }

    /// Starts the workers unless they are running, and has each take a lock through every URL.
    pub(super) fn start(&mut self, server: &Server, urls: &[String]) -> Result<(), String> {
        if !self.workers.is_empty() {
            return Ok(());
        }
        self.workers = (0..PROCESSES)
            .map(|_| Worker::start(command(self.language, self.name, self.role)))
            .collect();
        for number in 0..PROCESSES {
            self.workers[number].numbers()?;
            for url in urls {
                let key = self.free_lock(server);
                self.workers[number].say(&format!("pairs {url} {key} 5000000"));
                self.workers[number].number()?;
            }
        }
        Ok(())
    }

    /// A new key that this library can lock.
    pub(super) fn free_lock(&self, server: &Server) -> String {
        let key = random_key();
        if self.name == BLPOP {
            server.admin().cmd(&["RPUSH", &key, "1"]);
        }
        key
    }

    /// A part of the poll interval. Successive calls cover the interval evenly, so that a library
    /// that polls meets neither its best nor its worst case every time.
    pub(super) fn phase(&mut self) -> Duration {
        const GOLDEN_RATIO: f64 = 0.618_034;
        let part = (0.5 + f64::from(self.phases) * GOLDEN_RATIO).fract();
        self.phases += 1;
        self.poll.mul_f64(part)
    }
}

/// The command of a worker process for one library.
pub(super) fn command(language: Language, name: &str, role: Role) -> Command {
    if language == Language::Rust {
        return worker::command(&format!("library {name}"));
    }
    let packages = Path::new(ROOT).join("target/bench");
    assert!(packages.exists(), "the Python packages are missing: run `cargo xtask bench`");
    // The peers include redismutex 1.0.0, which our package must shadow.
    let ours = (role == Role::Ours).then(|| packages.join("ours"));
    let path = std::env::join_paths(ours.into_iter().chain([packages.join("peers")]));
    let mut python = Command::new("python3");
    python.arg(format!("{ROOT}/python/bench/worker.py")).arg(name);
    python.args((language == Language::Gevent).then_some("gevent"));
    python.env("PYTHONPATH", path.expect("paths without a colon"));
    python
}

/// The names and versions of the peers and their clients.
pub(crate) fn versions() -> Vec<String> {
    let lock = include_str!("../../../../Cargo.lock");
    let rslock = lock.split("name = \"rslock\"\nversion = \"").nth(1);
    let rslock = rslock.and_then(|rest| rest.split('"').next()).expect("rslock in Cargo.lock");
    let python = include_str!("../../../../python/bench/requirements.txt").lines();
    let python = python.filter(|line| !line.starts_with('#')).map(|line| line.replace("==", " "));
    std::iter::once(format!("rslock {rslock}")).chain(python).collect()
}
