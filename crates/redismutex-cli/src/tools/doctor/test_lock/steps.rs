//! Acquires, extends, hands off and releases the test lock.

use crate::args::ServerArgs;
use crate::exit::{Failure, fault_of};
use crate::server::default_expiry;
use crate::text::clean_key;
use crate::tools::doctor::finding::{Blocker, Finding, Kind, Row};
use crate::tools::doctor::host::{Host, TestLock};
use redismutex::blocking::{Guard, RedisMutex};
use redismutex::{Error, Value};
use redismutex_core::protocol::{Fault, PUBLISH_REFUSED};
use std::thread;
use std::time::{Duration, Instant};

/// The longest lease of a test lock, which frees it if `redismutex doctor` is killed.
const EXPIRY: Duration = Duration::from_secs(10);
const LABEL: &str = "redismutex doctor";
/// How long the test waiter waits: enough even if it is not notified and polls every half second.
const WAIT_TIMEOUT: Duration = Duration::from_secs(5);
const ALLOWED: &str = "allowed for this user";

/// The finding for a step of the test lock that has failed.
pub(super) fn failed(why: impl Into<String>) -> Finding {
    Finding::new(Kind::Blocks(Blocker::TestLock), why)
}

pub(super) struct Tester<'a> {
    /// It ignores pauses.
    pub(super) mutex: RedisMutex,
    /// The primary that gets the commands that are sent to only one.
    pub(super) host: Host<'a>,
    pub(super) key: &'a [u8],
    expiry: Duration,
}

impl<'a> Tester<'a> {
    pub(super) fn new(mutex: RedisMutex, args: &ServerArgs, host: Host<'a>) -> Self {
        let expiry = default_expiry(args, EXPIRY).min(EXPIRY);
        let mutex = mutex.with_block_time(WAIT_TIMEOUT).with_expiry(expiry).with_label(LABEL);
        Self { mutex, host, key: &host.evidence.user.key, expiry }
    }

    /// The rows of the steps. The error says why no lock was granted.
    pub(super) fn try_steps(&self) -> Result<(TestLock, Vec<Row>), String> {
        let mut guard = self.acquire(self.key)?;
        // `holder` reports a fence only if this user could write the lock's `:grant` key.
        let holder = self.mutex.holder(self.key).ok().flatten();
        let has_queue = holder.is_some_and(|holder| holder.fence.is_some());
        let scripting = if has_queue { self.with_scripts() } else { self.without_scripts(&guard) };
        let extend = self.step(guard.extend(self.expiry));
        let [channels, release] = self.hand_off(guard);
        let rows = vec![
            Row::general("acquire", Finding::ok(ALLOWED)),
            Row::general("scripting", scripting),
            Row::general("extend", extend),
            Row::general("channels", channels),
            Row::general("release", release),
        ];
        Ok((if has_queue { TestLock::Granted } else { TestLock::FellBack }, rows))
    }

    /// Acquires, extends and releases a lock on `key`.
    pub(super) fn try_key(&self, key: &[u8]) -> Result<(), String> {
        let mut guard = self.acquire(key)?;
        guard.extend(self.expiry).and(guard.release()).map_err(|error| self.refusal(&error))
    }

    /// The reply of [`Self::host`]. `None` if it has not answered in the survey.
    pub(super) fn command(&self, words: &[&[u8]]) -> Option<Result<Value, Error>> {
        Some(self.host.probe()?.server.command(words))
    }

    /// The remedy if missing ACL rules may explain a failure, or else its `cause`.
    pub(super) fn remedy_or<'t>(&self, cause: &'t str) -> &'t str {
        self.host.evidence.acl_remedy().unwrap_or(cause)
    }

    fn acquire(&self, key: &[u8]) -> Result<Guard, String> {
        let guard = self.mutex.try_acquire(key).map_err(|error| self.refusal(&error))?;
        guard.ok_or_else(|| format!("another client holds {}: try again", clean_key(key)))
    }

    fn step(&self, outcome: Result<(), Error>) -> Finding {
        outcome.map_or_else(|error| failed(self.refusal(&error)), |()| Finding::ok(ALLOWED))
    }

    fn refusal(&self, error: &Error) -> String {
        match self.host.evidence.acl_remedy() {
            Some(remedy) if !matches!(error, Error::Unavailable { .. }) => {
                format!("this user may not do all that a lock needs: {remedy}")
            }
            _ => error.to_string(),
        }
    }

    fn with_scripts(&self) -> Finding {
        let falls_back = self.host.evidence.primaries().any(Host::falls_back);
        let note = falls_back
            .then_some("but the server refuses a part of the pause: see the row `fallback`");
        Finding::ok("this user may run scripts: the queue and fences work").with_notes(note)
    }

    fn without_scripts(&self, guard: &Guard) -> Finding {
        let text = match guard.fence() {
            Some(_) => format!(
                "this user may not use redismutex's own keys or a command of its scripts, so \
                 waiters poll and have no order: {}",
                self.remedy_or("the server refuses them")
            ),
            None => format!(
                "there is no queue and no fence, waiters poll: {}",
                self.remedy_or("the server refuses scripts, or a command in them")
            ),
        };
        Finding::new(Kind::Slows, text)
    }

    /// Releases the lock to a waiter. Returns two findings: on notifying it, and on releasing.
    fn hand_off(&self, guard: Guard) -> [Finding; 2] {
        let Self { mutex, key, .. } = self;
        let may_queue = guard.fence().is_some() && !self.host.evidence.is_quorum();
        thread::scope(|scope| {
            let waiter = thread::Builder::new().spawn_scoped(scope, || mutex.acquire(key));
            let is_notified = if may_queue && waiter.is_ok() { self.is_notified() } else { None };
            let released = self.step(guard.release());
            let acquired = match waiter.map(thread::ScopedJoinHandle::join) {
                Ok(Ok(Ok(second))) => second.release().map_err(|error| error.to_string()),
                Ok(Ok(Err(error))) => Err(self.refusal(&error)),
                Ok(Err(_)) => Err("the waiter crashed".to_owned()),
                Err(error) => Err(Failure::no_thread(&error).message),
            };
            let channels = match acquired {
                Ok(()) => self.channels(is_notified),
                Err(why) => failed(format!("a waiter did not get the lock: {why}")),
            };
            [channels, released]
        })
    }

    /// Whether the first waiter is notified by Pub/Sub. `None` if the queue cannot be inspected.
    fn is_notified(&self) -> Option<bool> {
        let began = Instant::now();
        while began.elapsed() < WAIT_TIMEOUT / 2 {
            if let Some(first) = self.mutex.inspect(self.key).ok()?.waiters.first() {
                return Some(!first.polls);
            }
            thread::sleep(Duration::from_millis(10));
        }
        None
    }

    fn channels(&self, is_notified: Option<bool>) -> Finding {
        let is_redis_6 = self.host.field("redis_version").is_some_and(|it| it.starts_with("6."));
        let (kind, text) = match is_notified {
            Some(true) => return self.publishing(),
            Some(false) if is_redis_6 && self.host.is_cluster() => {
                (Kind::Limit, "a cluster of Redis 6 has no sharded Pub/Sub: waiters poll")
            }
            Some(false) => (
                Kind::Slows,
                "this user may not use the channels redismutex:*, or the server has no RESP3: \
                 waiters poll",
            ),
            None if self.host.evidence.is_quorum() => {
                (Kind::Limit, "a waiter got the lock, but a quorum has no queue")
            }
            None => (
                Kind::Unchecked,
                "a waiter got the lock, but might have had to poll, because no queue was found. So \
                 channels were not tested: mend the other warnings first",
            ),
        };
        Finding::new(kind, text)
    }

    /// Publishes as a release does, on a channel without subscribers. A sharded service behind one
    /// address refuses that in a script with a key. A cluster uses a channel in the key's slot.
    fn publishing(&self) -> Finding {
        const SCRIPT: &[u8] = b"return redis.call('PUBLISH', ARGV[1], '-')";
        const CHANNEL: &[u8] = b"redismutex:doctor";
        let reply = match self.host.is_cluster() {
            true => self.command(&[b"PUBLISH", CHANNEL, b"-"]),
            false => self.command(&[b"EVAL", SCRIPT, b"1", self.key, CHANNEL]),
        };
        match reply.and_then(Result::err) {
            None => Finding::ok("waiters are notified at once of a release"),
            Some(error) if fault_of(&error).is_some_and(Fault::is_about_eval) => {
                Finding::unchecked("EVAL is refused")
            }
            Some(_) => Finding::new(Kind::Slows, format!("waiters poll: {PUBLISH_REFUSED}")),
        }
    }
}
