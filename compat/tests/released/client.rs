//! A client that sends the scripts, keys and arguments that the last release sends.

use crate::{ERA, KEY, companion};
use redismutex_testkit::{Admin, LONG_LEASE, Reply, Server, released_script};
use std::time::Duration;

/// How long a grant record outlives its lease.
const FENCE_RETENTION_MS: u128 = 600_000;

/// One acquisition of [`KEY`]. As in the release, the prefix of its token selects the kind of lock.
pub(crate) struct ReleasedClient {
    pub(crate) connection: Admin,
    token: &'static str,
    /// The arguments of `check_era.lua` from `scope` on.
    scope: &'static [&'static str],
}

impl ReleasedClient {
    /// A client that has sent nothing yet.
    pub(crate) fn new(server: &Server, token: &'static str) -> Self {
        Self { connection: server.admin(), token, scope: &["server", "single", "", ""] }
    }

    pub(crate) fn behind_sentinel(self) -> Self {
        Self { scope: &["service"], ..self }
    }

    pub(crate) fn connect(server: &Server, token: &'static str) -> Self {
        let client = Self::new(server, token);
        client.check_era("");
        client
    }

    fn is_share(&self) -> bool {
        self.token.starts_with("~share:")
    }

    /// The keys of the queue and of the failover pause, followed by these companion keys.
    fn lock_keys(&self, more: &[&str]) -> Vec<String> {
        let mut keys = queue_keys();
        keys.extend([ERA.to_owned(), companion("shown")]);
        keys.extend(more.iter().copied().map(companion));
        keys
    }

    fn eval(&self, name: &str, keys: &[String], args: &[&str]) -> Reply {
        let head = ["EVAL".to_owned(), released_script(name, true), keys.len().to_string()];
        let words = head.iter().chain(keys).map(String::as_str).chain(args.iter().copied());
        let reply = self.connection.cmd(&words.collect::<Vec<_>>());
        assert!(!reply.is_error(), "{name}: {reply:?}");
        reply
    }

    fn eval_share(&self, name: &str, args: &[&str]) -> Reply {
        self.eval(&format!("share/{name}"), &self.lock_keys(&["shares", "labels"]), args)
    }

    /// Returns the server's replication id, and for how many ms it grants no free lock.
    pub(crate) fn check_era(&self, known_id: &str) -> (String, i64) {
        let [lease, _] = lease_and_retention();
        let args = [&[&*lease, known_id, "-", "released"], self.scope].concat();
        let reply = self.eval("check_era.lua", &[ERA.to_owned()], &args);
        (reply.parts()[0].text().unwrap(), reply.parts()[1].int().unwrap())
    }

    fn owner(&self) -> String {
        format!(" {} {}released", self.token.len(), self.token)
    }

    /// `waiter` has the arguments from the queue entry on.
    fn send_acquire(&self, waiter: &[&str]) -> Reply {
        let (owner, [lease, kept]) = (self.owner(), lease_and_retention());
        let mut args = vec![self.token, &lease, &owner, &kept];
        args.extend(waiter);
        if self.is_share() {
            self.eval_share("acquire.lua", &args)
        } else if self.token.starts_with("~flight:") {
            self.eval("flight/acquire.lua", &self.lock_keys(&["result"]), &args)
        } else {
            self.eval("acquire.lua", &self.lock_keys(&[]), &args)
        }
    }

    /// Returns the fence of a grant. With an `entry`, a refused client queues.
    pub(crate) fn acquire(&self, entry: Option<&str>) -> Option<u64> {
        self.send_acquire(entry.as_slice()).text()?.parse().ok()
    }

    /// Returns the connection that gets this client's grants and hints.
    fn subscribe(&self, server: &Server) -> Admin {
        let subscriber = server.admin();
        subscriber.cmd(&["SUBSCRIBE", &format!("redismutex:{}", self.token)]);
        subscriber
    }

    fn entry(&self, id: u64) -> String {
        let (token, [lease, kept]) = (self.token, lease_and_retention());
        format!("{lease} {kept} {} redismutex:{token} {id} {token}released", token.len())
    }

    /// Subscribes and queues. Returns the connection that gets the grant.
    pub(crate) fn enqueue(&self, server: &Server) -> Admin {
        let subscriber = self.subscribe(server);
        assert_eq!(self.acquire_as_waiter(), None);
        subscriber
    }

    /// The request of [`enqueue`](Self::enqueue). A share repeats it when a mutex has handed it the
    /// lock, which admits the shares behind it.
    pub(crate) fn acquire_as_waiter(&self) -> Option<u64> {
        // The digits before the last 14 are a block time, here of an hour.
        self.acquire(Some(&self.entry(360_000_000_000_000_001)))
    }

    pub(crate) fn renew(&self) -> bool {
        let [lease, kept] = lease_and_retention();
        let args = [self.token, &lease, &kept];
        let reply = match self.is_share() {
            true => self.eval_share("renew.lua", &args),
            false => self.eval("renew.lua", &[KEY.to_owned(), companion("grant")], &args),
        };
        reply == Reply::Int(1)
    }

    pub(crate) fn release(&self) -> bool {
        let reply = match self.is_share() {
            true => self.eval_share("release.lua", &[self.token]),
            false => self.eval("release.lua", &self.lock_keys(&[]), &[self.token]),
        };
        reply == Reply::Int(1)
    }

    /// Releases as a quorum's holder does, whose `fence` may come from another server.
    pub(crate) fn release_with_fence(&self, fence: u64) -> bool {
        let args = [self.token, "-", "", "", &fence.to_string()];
        self.eval("release.lua", &self.lock_keys(&[]), &args) == Reply::Int(1)
    }

    /// Stores the result of a single flight. Returns whether this client held the lock.
    pub(crate) fn store(&self, result: &str) -> bool {
        let ttl = LONG_LEASE.as_millis().to_string();
        self.eval("flight/store.lua", &result_keys(), &[self.token, &ttl, result]) == Reply::Int(1)
    }

    /// Deletes the result of a single flight, and keeps a running computation from storing one.
    pub(crate) fn invalidate(&self) {
        self.eval("flight/invalidate.lua", &result_keys(), &[&LONG_LEASE.as_millis().to_string()]);
    }

    /// The result of a single flight. Panics if there is none.
    pub(crate) fn result(&self) -> String {
        self.send_acquire(&[]).parts()[1].text().unwrap()
    }

    /// Returns `run`, `done` or `wait` for the present period.
    pub(crate) fn begin_once(
        &self,
        period: Duration,
        tries: u32,
        delay: Option<Duration>,
    ) -> String {
        let (kept, owner) = (period.as_millis().to_string(), self.owner());
        let now = std::time::UNIX_EPOCH.elapsed().unwrap().as_millis();
        let due = now - now % period.as_millis();
        let (due, next) = (due.to_string(), (due + period.as_millis()).to_string());
        let (tries, delay) = (tries.to_string(), delay.map(|it| it.as_millis().to_string()));
        let mut args = vec![self.token, &due, &next, &tries, &kept, &owner];
        args.extend(delay.as_deref());
        let reply = self.eval("once_begin.lua", &[KEY.to_owned(), companion("last")], &args);
        reply.parts()[0].text().unwrap()
    }

    /// Returns whether the end of the run was recorded.
    pub(crate) fn end_once(&self, exit_code: u8) -> bool {
        let args = [self.token, &exit_code.to_string()];
        self.eval("once_end.lua", &[KEY.to_owned(), companion("last")], &args) == Reply::Int(1)
    }
}

fn queue_keys() -> Vec<String> {
    let [queue, seen, grant] = ["queue", "seen", "grant"].map(companion);
    vec![KEY.to_owned(), queue, seen, grant]
}

fn result_keys() -> Vec<String> {
    [queue_keys(), vec![companion("result")]].concat()
}

/// The lease, and how long its grant record is kept, in ms.
fn lease_and_retention() -> [String; 2] {
    [0, FENCE_RETENTION_MS].map(|more| (LONG_LEASE.as_millis() + more).to_string())
}
