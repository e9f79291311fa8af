//! The clients of a deployment, and the calls that they make.

use crate::deployment::{Deployment, Encryption, Topology};
use crate::manual::Outcome;
use crate::states::State;
use redismutex::unstable::OptionalMutex;
use redismutex::{Error, OnUnavailable, RedisMutex};
use redismutex_core::engine::Flight;
use redismutex_testkit::{Admin, BEYOND_PATIENCE, LONG_LEASE, PATIENCE, random_key};
use std::fmt;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::{sleep, timeout};

/// Longer than the second of silence, and than two slow round trips.
const WAIT: Duration = Duration::from_millis(1500);
/// Their waits add up to more than a second.
const CANCELLED_CALLS: usize = 12;
const CANCELLED_AFTER: Duration = Duration::from_millis(100);
/// Longer than a failure counts.
const IDLE: Duration = Duration::from_millis(3100);
const STEADY_INTERVAL: Duration = Duration::from_millis(200);

#[derive(Clone, Copy, Debug)]
pub(crate) enum Lock {
    Free,
    Busy,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Api {
    /// `on_unavailable="run"`.
    Run,
    /// Single flight with `on_unavailable="compute"`.
    Compute,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Call {
    /// A try, by the only kind of client that has not connected before the state. Then one on the
    /// free lock, whose failure must not decide the next on the busy one.
    Try,
    Wait,
    /// A try right after many calls that were cancelled.
    Cancelled,
    /// A try, and another after a time without any.
    Rare,
}

pub(crate) struct Cell {
    caller: String,
    pub(crate) api: Api,
    pub(crate) has_logged_in: bool,
    pub(crate) lock: Lock,
    pub(crate) outcome: Outcome,
    error: Option<Error>,
    pub(crate) time: Range<Instant>,
}

impl fmt::Display for Cell {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let took = self.time.end - self.time.start;
        write!(f, "{}, {:?}: {:?} after {took:.1?}", self.caller, self.lock, self.outcome)?;
        self.error.iter().try_for_each(|error| write!(f, " ({error})"))
    }
}

/// A client with connections of its own, and so with its own knowledge of outages.
pub(crate) struct Caller {
    api: Api,
    call: Call,
    encryption: Encryption,
    mutex: RedisMutex,
    warms_up: bool,
    tag: String,
    /// The socket of the keys' server, if that can be asked in this state.
    owner: Option<PathBuf>,
}

fn apis(topology: Topology) -> &'static [Api] {
    // Single flight refuses a quorum.
    if topology == Topology::Quorum { &[Api::Run] } else { &[Api::Run, Api::Compute] }
}

fn busy_key(tag: &str, api: Api) -> String {
    format!("{{{tag}}}:busy:{api:?}")
}

pub(crate) async fn take_busy_locks(deployment: &Deployment) {
    let builder = deployment.client(Encryption::Plain, "").expiry(BEYOND_PATIENCE);
    let holder = builder.block_time(PATIENCE).reply_timeout(PATIENCE).connect().await.unwrap();
    for &api in apis(deployment.topology) {
        let key = busy_key(&deployment.tag, api);
        match api {
            Api::Run => holder.acquire(&key).await.unwrap().leak(),
            Api::Compute => match holder.join_flight(key.as_bytes()).await.unwrap() {
                Flight::Compute(guard) => guard.leak(),
                Flight::Ready(_) => panic!("nothing has been computed"),
            },
        }
        // The holder may have only a majority, but the table needs the lock at each voter.
        if deployment.topology == Topology::Quorum {
            let voters = deployment.answering_servers();
            let record = voters.iter().find_map(|voter| voter.get(&key)).unwrap();
            voters.iter().for_each(|it| _ = it.cmd(&["SET", &key, &record, "NX", "EX", "600"]));
        }
    }
}

impl Caller {
    pub(crate) fn all(deployment: &Deployment, state: State) -> Vec<Arc<Self>> {
        let knows_sentinels = !matches!(state, State::WrongSentinelLogin(_));
        let query = if knows_sentinels { "" } else { "?sentinel_username=a&sentinel_password=b" };
        let can_ask = !matches!(state, State::Down(_) | State::Loading);
        let mut callers = Vec::new();
        for &api in apis(deployment.topology) {
            // Both APIs connect in the same way.
            let encryptions =
                if api == Api::Run { &Encryption::ALL[..] } else { &[Encryption::Plain] };
            for call in [Call::Rare, Call::Wait, Call::Try, Call::Cancelled] {
                for &encryption in encryptions {
                    let mut builder = deployment.client(encryption, query).expiry(LONG_LEASE);
                    if api == Api::Compute {
                        builder = builder.on_unavailable(OnUnavailable::Compute);
                    }
                    callers.push(Arc::new(Self {
                        api,
                        call,
                        encryption,
                        mutex: builder.build().unwrap(),
                        warms_up: knows_sentinels && call != Call::Try,
                        tag: deployment.tag.clone(),
                        owner: can_ask.then(|| deployment.owner().socket()),
                    }));
                }
            }
        }
        callers
    }

    /// Connects with a lock that is not optional, so that a stall leaves no outage behind.
    pub(crate) async fn warm_up(&self) {
        if self.warms_up {
            let mutex = self.mutex.clone().with_block_time(PATIENCE);
            mutex.acquire(self.key(Lock::Free)).await.unwrap().leak();
        }
    }

    pub(crate) async fn meet_outage(self: Arc<Self>) {
        let outcome = self.outcome(Lock::Busy, Duration::ZERO).await;
        assert_eq!(outcome.unwrap(), Outcome::Runs);
    }

    /// Makes calls after the server's return, unless this caller is a rare one.
    pub(crate) async fn go_on_until(self: Arc<Self>, until: Instant) {
        while self.call != Call::Rare && Instant::now() + STEADY_INTERVAL < until {
            drop(self.outcome(Lock::Busy, Duration::ZERO).await);
            sleep(STEADY_INTERVAL).await;
        }
        tokio::time::sleep_until(until.into()).await;
    }

    pub(crate) async fn play(self: Arc<Self>) -> Vec<Cell> {
        if self.call == Call::Cancelled {
            let cancelled = (0..CANCELLED_CALLS).map(|_| self.clone()).map(|this| async move {
                let key = this.key(Lock::Free);
                drop(timeout(CANCELLED_AFTER, this.request(&key, Duration::ZERO, false)).await);
            });
            cancelled.collect::<JoinSet<_>>().join_all().await;
        }
        let mut cells = self.on_both_locks().await;
        if self.call == Call::Try {
            cells.push(self.cell(Lock::Free).await);
            cells.push(self.cell(Lock::Busy).await);
        }
        if self.call == Call::Rare {
            sleep(IDLE).await;
            cells.extend(self.on_both_locks().await);
        }
        cells
    }

    async fn on_both_locks(&self) -> Vec<Cell> {
        let (busy, free) = tokio::join!(self.cell(Lock::Busy), self.cell(Lock::Free));
        vec![busy, free]
    }

    async fn cell(&self, lock: Lock) -> Cell {
        let began = Instant::now();
        let block_time = if self.call == Call::Wait { WAIT } else { Duration::ZERO };
        let (outcome, error) = match self.outcome(lock, block_time).await {
            Ok(outcome) => (outcome, None),
            Err(error) => (Outcome::Error, Some(error)),
        };
        let caller = format!("{:?}, {:?}, {:?}", self.api, self.call, self.encryption);
        let time = began..Instant::now();
        Cell { caller, api: self.api, has_logged_in: self.warms_up, lock, outcome, error, time }
    }

    fn key(&self, lock: Lock) -> String {
        match lock {
            Lock::Free => format!("{{{}}}:{}", self.tag, random_key()),
            Lock::Busy => busy_key(&self.tag, self.api),
        }
    }

    async fn outcome(&self, lock: Lock, block_time: Duration) -> Result<Outcome, Error> {
        match self.request(&self.key(lock), block_time, matches!(lock, Lock::Free)).await {
            Ok(true) => Ok(Outcome::Taken),
            Ok(false) => Ok(Outcome::Runs),
            Err(Error::BlockTimeExceeded { .. }) => Ok(Outcome::Busy),
            Err(error) => Err(error),
        }
    }

    /// Whether the work has its lock. A computation gets no guard, so with `asks_server` it looks
    /// there.
    async fn request(&self, key: &str, wait: Duration, asks_server: bool) -> Result<bool, Error> {
        let mutex = self.mutex.clone().with_block_time(wait);
        if self.api == Api::Run {
            let guard = OptionalMutex::new(mutex).acquire(key.as_bytes()).await?;
            return Ok(guard.map(redismutex::Guard::leak).is_some());
        }
        let owner = if asks_server { self.owner.clone() } else { None };
        let own_key = key.to_owned();
        let is_locked = move || Admin::connect_unix(owner?).unwrap().get(&own_key);
        let compute = async move || spawn_blocking(is_locked).await.unwrap().unwrap_or_default();
        Ok(!mutex.get_or_compute(key, LONG_LEASE, compute).await?.is_empty())
    }
}
