//! The Rust columns of `cargo xtask slow recovery`: long-lived clients of the blocking and the
//! async API, each with its own connections and key.
//!
//! `python/tests/slow/recovery/clients.py` describes the lines that it reads and writes. It is an
//! example target so that `cargo test` builds it with the dependencies of the tests.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use std::{io, thread};

use redismutex::{Error, Fence, RedisMutex, blocking};

const CALL_INTERVAL: Duration = Duration::from_millis(300);
const PERIOD: Duration = Duration::from_secs(1);

/// Whether the deployment has healed, so that the idle clients make their next call.
static IS_HEALED: AtomicBool = AtomicBool::new(false);

#[derive(Clone, Copy, PartialEq)]
enum Role {
    Idle,
    Busy,
    Holder,
    Standby,
    Repeat,
}

const ROLES: [(&str, Role); 5] = [
    ("idle", Role::Idle),
    ("busy", Role::Busy),
    ("holder", Role::Holder),
    ("standby", Role::Standby),
    ("repeat", Role::Repeat),
];

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let words: Vec<String> = std::env::args().skip(1).collect();
    let [tag, lease_seconds, url, other_voters @ ..] = words.as_slice() else {
        return Err("started by `cargo xtask slow recovery`: HASH_TAG LEASE_SECONDS URL...".into());
    };
    let lease = Duration::from_secs(lease_seconds.parse()?);
    let runtime =
        tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    for (name, role) in ROLES {
        // A quorum has no `repeat`.
        if role == Role::Repeat && !other_voters.is_empty() {
            continue;
        }
        let mut blocking_builder = blocking::RedisMutex::builder(url);
        let mut async_builder = RedisMutex::builder(url);
        for voter in other_voters {
            blocking_builder = blocking_builder.node(voter);
            async_builder = async_builder.node(voter);
        }
        let mutex = blocking_builder.expiry(lease).build()?;
        let client = Client::announce(format!("rust-{name}"), tag, role);
        thread::spawn(move || client.run_blocking(&mutex));

        let mutex = async_builder.expiry(lease).build()?;
        let client = Client::announce(format!("tokio-{name}"), tag, role);
        runtime.spawn(client.run_async(mutex));
    }
    println!("all announced");
    for _ in io::stdin().lines() {
        IS_HEALED.store(true, Ordering::Relaxed);
    }
    runtime.shutdown_background();
    Ok(())
}

struct Client {
    name: String,
    key: String,
    role: Role,
    successes: u32,
}

impl Client {
    fn announce(name: String, tag: &str, role: Role) -> Self {
        println!("{name} exists");
        Self { key: format!("{tag}{name}"), name, role, successes: 0 }
    }

    fn run_blocking(mut self, mutex: &blocking::RedisMutex) {
        loop {
            if self.is_due() {
                self.record(self.step_blocking(mutex));
            }
            thread::sleep(CALL_INTERVAL);
        }
    }

    async fn run_async(mut self, mutex: RedisMutex) {
        loop {
            if self.is_due() {
                let outcome = self.step_async(&mutex).await;
                self.record(outcome);
            }
            tokio::time::sleep(CALL_INTERVAL).await;
        }
    }

    fn step_blocking(&self, mutex: &blocking::RedisMutex) -> Result<(), Error> {
        match self.role {
            Role::Idle | Role::Busy => {
                let guard = mutex.acquire(&self.key)?;
                self.report_grant(guard.fence());
                guard.release()
            }
            Role::Holder => {
                let guard = mutex.acquire(&self.key)?;
                let mut left = guard.remaining();
                while !guard.lost_within(CALL_INTERVAL) {
                    self.report_renewal(&mut left, guard.remaining());
                }
                self.report("lost");
                Ok(())
            }
            Role::Standby => mutex.lead(&self.key, |guard| self.report_grant(guard.fence())),
            Role::Repeat => {
                for turn in mutex.repeat(&self.key, PERIOD) {
                    self.report_turn(turn?.finish(0));
                }
                Ok(())
            }
        }
    }

    async fn step_async(&self, mutex: &RedisMutex) -> Result<(), Error> {
        match self.role {
            Role::Idle | Role::Busy => {
                let guard = mutex.acquire(&self.key).await?;
                self.report_grant(guard.fence());
                guard.release().await
            }
            Role::Holder => {
                let guard = mutex.acquire(&self.key).await?;
                let mut left = guard.remaining();
                while tokio::time::timeout(CALL_INTERVAL, guard.lost()).await.is_err() {
                    self.report_renewal(&mut left, guard.remaining());
                }
                self.report("lost");
                Ok(())
            }
            Role::Standby => {
                let fence = mutex.lead(&self.key, async |lease| lease.fence()).await?;
                self.report_grant(fence);
                Ok(())
            }
            Role::Repeat => {
                let mut turns = mutex.repeat(&self.key, PERIOD);
                loop {
                    self.report_turn(turns.next().await?.finish(0).await);
                }
            }
        }
    }

    /// An idle client locks once before the event, and once after it.
    fn is_due(&self) -> bool {
        let wanted = if IS_HEALED.load(Ordering::Relaxed) { 2 } else { 1 };
        self.role != Role::Idle || self.successes < wanted
    }

    fn record(&mut self, outcome: Result<(), Error>) {
        match outcome {
            Ok(()) => self.successes += 1,
            // An application calls `lead` or `repeat` once, so an error would be its end.
            Err(error) if matches!(self.role, Role::Standby | Role::Repeat) => {
                self.report(&format!("ended {error:?}"));
            }
            // A failover pause stops a new client too.
            Err(Error::Unavailable { cause, .. }) if cause.retry_after().is_some() => {}
            Err(error) => self.report(&format!("failed {error:?}")),
        }
    }

    fn report_grant(&self, fence: Option<Fence>) {
        self.report(if fence.is_some() { "worked" } else { "failed the lock has no fence" });
    }

    fn report_renewal(&self, left: &mut Duration, left_now: Duration) {
        if left_now > *left {
            self.report("worked");
        }
        *left = left_now;
    }

    fn report_turn(&self, finished: Result<(), Error>) {
        match finished {
            Ok(()) => self.report("worked"),
            Err(error) => self.report(&format!("failed {error:?}")),
        }
    }

    fn report(&self, text: &str) {
        println!("{} {text}", self.name);
    }
}
