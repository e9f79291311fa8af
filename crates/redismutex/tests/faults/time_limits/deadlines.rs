//! Callers that give up at a deadline do not make a stall of the server last longer.
//!
//! A call takes a new step when one of the library's time limits ends, such as scheduling another
//! connection. A deadline at that moment drops the call in the middle of the step.

use crate::support::ms;
use redismutex::unstable::OptionalMutex;
use redismutex::{Error, Guard, RedisMutex};
use redismutex_testkit::{Admin, LONG_LEASE, PATIENCE, Server, eventually, next_renewal};
use std::thread;
use std::time::{Duration, Instant};
use tokio::runtime::{self, Runtime};
use tokio::task::JoinSet;
use tokio::time;

/// The limits of the core's `time_limits.rs`, `outage.rs` and `connecting.rs` for one server, with
/// the default `reply_timeout`.
const LIMITS: [Duration; 6] = [
    ms(250),  // The back-off between attempts to connect.
    ms(500),  // The interval between connections, and between probes.
    ms(1000), // A late reply, the last reply, silence, and the longest back-off.
    ms(2000), // One address, and the window for retries.
    ms(3000), // `reply_timeout`, and how long a failure counts.
    ms(5000), // A step of the system, and how long an unanswered request counts.
];
/// How long a quorum waits for its last voters, and the limit at which the fault of one server hid.
const QUORUM_LIMITS: [Duration; 2] = [ms(200), ms(1000)];
/// The limits that end before an optional call gives up by itself.
const OPTIONAL_LIMITS: [Duration; 1] = [ms(250)];
/// Far below [`CALL_INTERVAL`], so that a call is dropped before the next one reaches the limit.
const NEAR: Duration = ms(5);
const CALL_INTERVAL: Duration = ms(20);
/// Calls arrive for this long after the stall has begun.
const ARRIVALS: Duration = ms(1500);
/// The stall outlasts one deadline by this much, so that all these calls are cancelled.
const STALL_BEYOND_DEADLINE: Duration = ms(2000);
/// The cells begin one after another, so that their calls do not compete for the processor.
const CELL_INTERVAL: Duration = ms(400);
/// Locks return at once. If each cancelled call delayed the next connection by one back-off, they
/// would return after about 10 s.
const RECOVERY: Duration = ms(3000);
const HELD_LOCKS: u32 = 3;
/// One of this many calls during the stall asks for a held lock, and so joins its queue.
const CALLS_PER_WAITER: u64 = 4;
/// One for the callers, and one for the renewals.
const CONNECTIONS: usize = 2;
/// An acquire and a release, and one repeat of each after the silence. A call cannot tell whether
/// an acquire on a silent connection will still run, so it repeats the release until [`LONG_LEASE`]
/// is over. The back-off doubles from 250 ms, which allows eight such repeats.
const REQUESTS_PER_CALL: u64 = 4 + 8;

#[test]
fn deadline_near_a_time_limit_does_not_prolong_a_stall() {
    let near = |limit: &Duration| [*limit - NEAR, *limit, *limit + NEAR];
    let cells_of = |mode, limits: &'static [Duration]| {
        limits.iter().flat_map(near).map(move |deadline| Cell::new(mode, deadline))
    };
    let cells: Vec<_> = cells_of(Mode::Optional, &OPTIONAL_LIMITS)
        .chain(cells_of(Mode::Quorum, &QUORUM_LIMITS))
        .chain(cells_of(Mode::OneServer, &LIMITS))
        .collect();
    let failed: Vec<_> = thread::scope(|scope| {
        let mut running = Vec::new();
        // The longest cells begin first.
        for cell in cells.iter().rev() {
            running.push((cell, scope.spawn(|| cell.check())));
            thread::sleep(CELL_INTERVAL);
        }
        running
            .into_iter()
            .filter_map(|(it, run)| run.join().err().map(|_| (it.mode, it.deadline)))
            .collect()
    });
    assert!(failed.is_empty(), "the deadlines {failed:?} failed");
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Mode {
    OneServer,
    /// Two of three servers stall.
    Quorum,
    /// The calls to one server would run without their locks.
    Optional,
}

/// One deadline, with servers and a client of its own.
struct Cell {
    mode: Mode,
    deadline: Duration,
    servers: Vec<Server>,
    runtime: Runtime,
}

impl Cell {
    fn new(mode: Mode, deadline: Duration) -> Self {
        let voters = if mode == Mode::Quorum { 3 } else { 1 };
        let servers = (0..voters).map(|_| Server::start()).collect();
        let runtime =
            runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        Self { mode, deadline, servers, runtime }
    }

    fn check(&self) {
        let deadline = self.deadline;
        let stall = deadline + STALL_BEYOND_DEADLINE;
        let admin = self.servers[0].admin();
        let (mutex, held) = self.runtime.block_on(self.connect_and_hold(stall));
        let requests_before = script_calls(&admin);

        let mut callers = Callers::new(mutex, self.mode, deadline);
        let recovery = self.runtime.block_on(async {
            let majority = &self.servers[..=self.servers.len() / 2];
            let stalled: Vec<_> = majority.iter().map(Server::pause).collect();
            tokio::join!(callers.call_for(ARRIVALS), time::sleep(stall));
            drop(stalled);
            callers.call_until_granted().await
        });
        assert!(recovery < RECOVERY, "{deadline:?}: locks returned after {recovery:?}");

        // A lease that is still valid may yet be lost, unless renewals work again.
        let renewals: Vec<_> = held.iter().map(|it| next_renewal(|| it.remaining())).collect();
        let cancelled = self.runtime.block_on(callers.finish());
        assert!(cancelled > 0, "{deadline:?}: no call has reached its deadline");
        renewals.into_iter().for_each(eventually);
        eventually(|| admin.keys_matching("order:*").is_empty());
        eventually(|| admin.keys_matching("*:queue").is_empty());
        eventually(|| admin.client_count() <= CONNECTIONS);

        let requests = script_calls(&admin) - requests_before;
        let calls = callers.begun;
        assert!(
            requests <= calls * REQUESTS_PER_CALL,
            "{deadline:?}: {requests} requests for {calls} calls, of which {cancelled} were cancelled"
        );
    }

    /// Returns the callers' mutex, and the locks that are merely held on the same connections.
    async fn connect_and_hold(&self, stall: Duration) -> (RedisMutex, Vec<Guard>) {
        // Without batches, the server counts each request.
        let mut urls =
            self.servers.iter().map(|it| format!("redis://{}/0?batch=false", it.address()));
        let first = RedisMutex::builder(urls.next().unwrap());
        let builder = urls.fold(first, |builder, url| builder.node(url));
        let mutex = builder.build().unwrap().with_block_time(PATIENCE);
        // A renewal is due after a third of the lease, and the rest outlasts stall and recovery.
        let holder = mutex.clone().with_expiry((stall + RECOVERY) * 3 / 2);
        let mut held = Vec::new();
        for number in 0..HELD_LOCKS {
            held.push(holder.acquire(format!("held:{number}")).await.unwrap());
        }
        (mutex.with_expiry(LONG_LEASE), held)
    }
}

/// A stream of calls, each of which takes and releases a lock within the deadline.
struct Callers {
    mutex: RedisMutex,
    mode: Mode,
    deadline: Duration,
    begun: u64,
    cancelled: u64,
    running: JoinSet<Outcome>,
}

#[derive(PartialEq)]
enum Outcome {
    Granted { begun: Instant },
    Unavailable,
    Cancelled,
}

impl Callers {
    fn new(mutex: RedisMutex, mode: Mode, deadline: Duration) -> Self {
        Self { mutex, mode, deadline, begun: 0, cancelled: 0, running: JoinSet::new() }
    }

    async fn call_for(&mut self, duration: Duration) {
        let end = Instant::now() + duration;
        while Instant::now() < end {
            let is_waiter = self.begun.is_multiple_of(CALLS_PER_WAITER);
            self.begin_call(if is_waiter { "held:0".to_owned() } else { self.free_key() }).await;
        }
    }

    /// Returns how long it took until a new call succeeded.
    async fn call_until_granted(&mut self) -> Duration {
        let since = Instant::now();
        while since.elapsed() < PATIENCE {
            self.begin_call(self.free_key()).await;
            while let Some(outcome) = self.running.try_join_next() {
                match outcome.unwrap() {
                    Outcome::Granted { begun } if begun >= since => return since.elapsed(),
                    Outcome::Cancelled => self.cancelled += 1,
                    Outcome::Granted { .. } | Outcome::Unavailable => {}
                }
            }
        }
        since.elapsed()
    }

    /// Waits for the remaining calls, and returns how many were cancelled in all.
    async fn finish(&mut self) -> u64 {
        while let Some(outcome) = self.running.join_next().await {
            self.cancelled += u64::from(outcome.unwrap() == Outcome::Cancelled);
        }
        self.cancelled
    }

    fn free_key(&self) -> String {
        format!("order:{}", self.begun)
    }

    /// Begins a call, and waits until the next is due.
    async fn begin_call(&mut self, key: String) {
        self.running.spawn(call(self.mutex.clone(), self.mode, key, self.deadline));
        self.begun += 1;
        time::sleep(CALL_INTERVAL).await;
    }
}

async fn call(mutex: RedisMutex, mode: Mode, key: String, deadline: Duration) -> Outcome {
    let begun = Instant::now();
    let lock_and_release = async {
        let guard = match mode {
            Mode::Optional => OptionalMutex::new(mutex).acquire(key.as_bytes()).await?,
            Mode::OneServer | Mode::Quorum => Some(mutex.acquire(key).await?),
        };
        let Some(guard) = guard else { return Ok(Outcome::Unavailable) };
        guard.release().await.map(|()| Outcome::Granted { begun })
    };
    match time::timeout(deadline, lock_and_release).await {
        Ok(Ok(outcome)) => outcome,
        Ok(Err(Error::Unavailable { .. })) => Outcome::Unavailable,
        Ok(Err(error)) => panic!("{deadline:?}: {error}"),
        Err(_) => Outcome::Cancelled,
    }
}

fn script_calls(admin: &Admin) -> u64 {
    ["eval", "evalsha"].into_iter().filter_map(|command| admin.calls(command)).sum()
}
