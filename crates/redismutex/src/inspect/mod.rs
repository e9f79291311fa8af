//! Snapshots of a lock's holder, waiters and last run.

pub(crate) mod all;

use crate::Fence;
use redismutex_core::protocol::{
    Inspection as Reply, LastRun as LastRunRecord, Share, ShareHolder, Shares as SharesReply,
};
use std::fmt;
use std::time::{Duration, SystemTime};

/// The holder of a lock; see [`Inspection`] for an example. A snapshot for diagnostics, which may
/// already be out of date.
#[derive(Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Holder {
    /// The owner token under the key.
    pub value: String,
    /// How long the lease lasts unless it is renewed; `None` if the key has no expiry.
    pub remaining: Option<Duration>,
    /// The fencing token of the grant; `None` if the holder uses another library. Each server of a
    /// quorum records its own, so there it can differ from the guard's.
    pub fence: Option<Fence>,
    /// The holder's label.
    pub label: Option<String>,
    /// When it was granted, by the server's clock; `None` if the holder uses another library.
    pub since: Option<SystemTime>,
}

/// The holders of a semaphore or of a read lock.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Shares {
    /// The number of holders.
    pub count: u64,
    /// The permits in use; a reader counts as one.
    pub permits: u64,
    /// The smallest limit among the holders; `None` if all are readers.
    pub limit: Option<u32>,
    /// The first hundred holders, in the order in which their leases end. While there are several,
    /// the server keeps a holder's `fence` and `since` only if the holder has a label.
    pub holders: Vec<Holder>,
}

impl Holder {
    /// How many permits the holder has; `None` for a mutex.
    pub fn permits(&self) -> Option<u32> {
        Share::of_token(&self.value).map(|share| share.permits)
    }
}

impl Shares {
    /// How many permits have to be released before `share` fits beside these holders.
    pub(crate) fn missing_permits(&self, share: Share) -> u64 {
        let limit = self.limit.map_or(share.limit, |limit| limit.min(share.limit));
        (self.permits + u64::from(share.permits)).saturating_sub(limit.into())
    }

    fn of(SharesReply { count, permits, limit, holders }: SharesReply) -> Self {
        let holder = |ShareHolder { token, left, fence, label, .. }| Holder {
            value: token,
            remaining: Some(left),
            fence,
            label: non_empty(label),
            since: fence.map(|fence| at(fence.0)),
        };
        let limit = (limit != Share::READER.limit).then_some(limit);
        Self { count, permits, limit, holders: holders.into_iter().map(holder).collect() }
    }
}

/// A process that waits for a lock; see [`Inspection`] for an example.
#[derive(Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Waiter {
    /// The waiter's owner token.
    pub value: String,
    /// The waiter's label.
    pub label: Option<String>,
    /// When the waiter joined the queue, by the server's clock.
    pub since: SystemTime,
    /// Whether it polls every `delay`, because the server cannot send it messages.
    pub polls: bool,
}

/// The server's record of the last run of [`once`](crate::RedisMutex::once). All times are by the
/// server's clock.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct LastRun {
    /// The label of the host that ran it.
    pub label: Option<String>,
    /// When the run became due.
    pub due: SystemTime,
    /// When the run started.
    pub started: SystemTime,
    /// When the run ended; `None` if no end was recorded.
    pub ended: Option<SystemTime>,
    /// Its exit code; 0 is success.
    pub exit_code: Option<u8>,
    /// How often the run was started.
    pub tries: u32,
    /// Whether the run is in progress. If it is neither running nor ended, its host died.
    pub is_running: bool,
}

impl LastRun {
    /// Whether no host started the run within [`max_late`](crate::Schedule::max_late). Then `tries`
    /// is 0, and only `due` has a meaning.
    pub fn is_missed(&self) -> bool {
        self.tries == 0
    }

    pub(crate) fn of(record: LastRunRecord, is_running: bool) -> Self {
        Self {
            label: non_empty(record.label),
            due: at_ms(record.due_ms),
            started: at_ms(record.started_ms),
            ended: record.ended.map(|(when, _)| at_ms(when)),
            exit_code: record.ended.map(|(_, code)| code),
            tries: record.tries,
            is_running,
        }
    }
}

/// A snapshot of a lock.
///
/// ```no_run
/// # async fn run(mutex: redismutex::RedisMutex) -> Result<(), redismutex::Error> {
/// let lock = mutex.inspect("deploy").await?;
/// if let Some(holder) = &lock.holder {
///     println!("{:?} has it for another {:?}", holder.label, holder.remaining);
/// }
/// for waiter in &lock.waiters {
///     println!("{:?} waits since {:?}", waiter.label, waiter.since);
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Inspection {
    /// The holder, or `None` if the lock is free. Several shares appear as one holder here, with
    /// the longest lease, the latest fence and the earliest known `since`.
    pub holder: Option<Holder>,
    /// The holders, if they have permits or read locks instead of the whole lock.
    pub shares: Option<Shares>,
    /// The number of waiters.
    pub waiting: u64,
    /// The first waiters, in queue order.
    pub waiters: Vec<Waiter>,
    /// The last run, if the key is used with [`once`](crate::RedisMutex::once).
    pub last_run: Option<LastRun>,
    /// How much longer the server refuses to grant new locks, because it may have forgotten locks
    /// in a failover or restart. `None` if there is no such pause, or if no client has noticed the
    /// failover or restart yet.
    pub settles: Option<Duration>,
    /// The server's time; this machine's if scripts are not allowed.
    pub server_time: SystemTime,
    /// Whether `settles` is only the wait at a young server.
    pub(crate) is_young_wait: bool,
}

impl Inspection {
    /// The time until enough leases have ended to admit `share`, or a mutex if that is `None`.
    /// `None` if the lock is free or has no expiry.
    pub(crate) fn free_in(&self, share: Option<Share>) -> Option<Duration> {
        let whole = self.holder.as_ref()?.remaining;
        let (Some(share), Some(shares)) = (share, &self.shares) else { return whole };
        let mut missing = shares.missing_permits(share);
        if missing == 0 {
            return Some(Duration::ZERO);
        }
        let last_needed = shares.holders.iter().find(|holder| {
            missing = missing.saturating_sub(holder.permits().unwrap_or(1).into());
            missing == 0
        });
        last_needed.map_or(whole, |holder| holder.remaining)
    }
}

// `Debug` omits the owner tokens, with which a reader of the log could release the lock.

impl fmt::Debug for Holder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { value: _, remaining, fence, label, since } = self;
        let mut shown = f.debug_struct("Holder");
        shown.field("remaining", remaining).field("fence", fence);
        shown.field("label", label).field("since", since).finish_non_exhaustive()
    }
}

impl fmt::Debug for Waiter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { value: _, label, since, polls } = self;
        let mut shown = f.debug_struct("Waiter");
        shown.field("label", label).field("since", since).field("polls", polls);
        shown.finish_non_exhaustive()
    }
}

impl From<Reply> for Inspection {
    fn from(reply: Reply) -> Self {
        let Reply {
            server_us,
            token,
            left,
            grant,
            waiting,
            waiters,
            last_run,
            pause_left,
            is_young_wait,
            shares,
            ..
        } = reply;
        let last_run = last_run.map(|run| {
            let is_held = token.as_deref() == Some(run.token.as_bytes());
            let is_running = is_held && run.ended.is_none();
            LastRun::of(run, is_running)
        });
        let shares = shares.map(Shares::of);
        let oldest_share = shares.iter().flat_map(|it| &it.holders).filter_map(|it| it.since).min();
        let holder = token.map(|token| Holder {
            value: String::from_utf8_lossy(&token).into_owned(),
            remaining: left,
            fence: grant.as_ref().map(|grant| grant.fence),
            since: oldest_share.or_else(|| grant.as_ref().map(|grant| at(grant.fence.0))),
            label: grant.and_then(|grant| non_empty(grant.label)),
        });
        let waiters = waiters.into_iter().map(|(waiter, ticket)| Waiter {
            value: waiter.token,
            label: non_empty(waiter.label),
            since: at(ticket),
            polls: waiter.channel.is_none(),
        });
        let server_time = if server_us == 0 { SystemTime::now() } else { at(server_us) };
        let waiters = waiters.collect();
        Self {
            holder,
            shares,
            waiting,
            waiters,
            last_run,
            settles: pause_left,
            server_time,
            is_young_wait,
        }
    }
}

fn non_empty(label: String) -> Option<String> {
    (!label.is_empty()).then_some(label)
}

pub(crate) fn at_ms(server_ms: u64) -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_millis(server_ms)
}

pub(crate) fn at(server_us: u64) -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_micros(server_us)
}
