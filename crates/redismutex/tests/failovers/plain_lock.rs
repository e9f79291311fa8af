//! The lock that most libraries build on one primary: `SET key token NX PX`, renewed and deleted by
//! scripts that compare the token. Redisson also lets `WAIT` confirm the grant.
//!
//! It is given the benefit of a deadline of its own, which many of them do not have.

use crate::crowd::{Held, Lock};
use redismutex_testkit::{Admin, Reply, random_key};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

const RENEW: &str = "if redis.call('GET', KEYS[1]) ~= ARGV[1] then return 0 end return redis.call('PEXPIRE', KEYS[1], ARGV[2])";
const RELEASE: &str =
    "if redis.call('GET', KEYS[1]) ~= ARGV[1] then return 0 end return redis.call('DEL', KEYS[1])";
const REPLY_TIMEOUT: Duration = Duration::from_millis(500);

/// Connects to the server that is said to be the primary.
pub(crate) type Finder = Arc<dyn Fn() -> Option<Admin> + Send + Sync>;

pub(crate) struct Plain {
    pub(crate) find: Finder,
    pub(crate) lease: Duration,
    pub(crate) block_time: Duration,
    pub(crate) poll_interval: Duration,
    /// Whether a replica has to confirm each grant.
    pub(crate) waits: bool,
    pub(crate) connection: Option<Admin>,
}

impl Plain {
    /// The reply of a server that serves the key; `None`: there is none at the moment.
    fn ask(&mut self, words: &[&str]) -> Option<Reply> {
        for _ in 0..3 {
            let connection = match self.connection.take() {
                Some(connection) => connection,
                None => (self.find)()?,
            };
            match connection.try_cmd_within(REPLY_TIMEOUT, words) {
                Ok(Reply::Error(error)) => {
                    self.connection = moved(&error).and_then(connect);
                }
                Ok(reply) => {
                    self.connection = Some(connection);
                    return Some(reply);
                }
                Err(_) => {}
            }
        }
        None
    }

    fn run(&mut self, script: &str, key: &str, token: &str) -> Option<i64> {
        let millis = self.lease.as_millis().to_string();
        self.ask(&["EVAL", script, "1", key, token, &millis])?.int()
    }

    fn try_set(&mut self, key: &str, token: &str) -> bool {
        let millis = self.lease.as_millis().to_string();
        let reply = self.ask(&["SET", key, token, "NX", "PX", &millis]);
        if reply.is_none_or(|reply| reply == Reply::Nil) {
            return false;
        }
        let is_confirmed = self.is_confirmed();
        if !is_confirmed {
            self.run(RELEASE, key, token);
        }
        is_confirmed
    }

    fn is_confirmed(&mut self) -> bool {
        let connection = self.connection.take();
        if !self.waits {
            return true;
        }
        let Some(connection) = connection else { return false };
        let replicas = connection.try_cmd_within(REPLY_TIMEOUT, &["WAIT", "1", "100"]);
        let is_confirmed = replicas.is_ok_and(|it| it.int() >= Some(1));
        self.connection = Some(connection);
        is_confirmed
    }
}

pub(crate) fn connect(address: SocketAddr) -> Option<Admin> {
    Admin::connect_tcp_within(REPLY_TIMEOUT, address).ok()
}

/// `MOVED 3999 127.0.0.1:6381`
fn moved(error: &str) -> Option<SocketAddr> {
    error.strip_prefix("MOVED ")?.split(' ').nth(1)?.parse().ok()
}

impl Lock for Plain {
    fn acquire(&mut self, key: &str) -> Option<Box<dyn Held + '_>> {
        let deadline = Instant::now() + self.block_time;
        while Instant::now() < deadline {
            let (token, sent) = (random_key(), Instant::now());
            if self.try_set(key, &token) {
                let (key, until) = (key.to_owned(), sent + self.lease);
                return Some(Box::new(Grant { lock: self, key, token, until, renewed: sent }));
            }
            std::thread::sleep(self.poll_interval);
        }
        None
    }
}

struct Grant<'a> {
    lock: &'a mut Plain,
    key: String,
    token: String,
    until: Instant,
    renewed: Instant,
}

impl Grant<'_> {
    fn run(&mut self, script: &str) -> Option<i64> {
        self.lock.run(script, &self.key, &self.token)
    }
}

impl Held for Grant<'_> {
    fn keep(&mut self) {
        let sent = Instant::now();
        if sent < self.renewed + self.lock.lease / 3 {
            return;
        }
        match self.run(RENEW) {
            Some(1) => (self.until, self.renewed) = (sent + self.lock.lease, sent),
            Some(_) => self.until = sent,
            None => {}
        }
    }

    fn remaining(&self) -> Duration {
        self.until.saturating_duration_since(Instant::now())
    }

    fn release(mut self: Box<Self>) {
        self.run(RELEASE);
    }
}
