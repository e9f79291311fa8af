//! A process-wide limit on reconnection attempts to a failing server.
//!
//! Each mutex also has its own back-off. The shared limit is lifted as soon as the server is
//! healthy, because otherwise leases would expire while their mutexes queue to reconnect.

use super::clock;
use super::sleep::Sleep;
use super::timer::Timer;
use redismutex_core::Instant;
use redismutex_core::engine::sync::{Mutex, lock};
use std::collections::HashMap;
use std::time::Duration;

const ATTEMPT_INTERVAL: Duration = Duration::from_millis(200);
/// A connection that is still open this long after a reply proves that the server is healthy.
const PROVED_AFTER: Duration = Duration::from_secs(1);
/// How often a delayed attempt checks whether the server is healthy.
const RECHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Returns the time of a connection's last reply, or `None` once the connection is closed.
///
/// It runs under the limiter's mutex, so that one attempt takes each turn. It must lock nothing.
pub(crate) type LastReplyGetter = Box<dyn Fn() -> Option<Instant> + Send>;

/// Spaces out the process's attempts to reconnect to each failing server.
#[derive(Default)]
pub(crate) struct ReconnectLimiter(Mutex<HashMap<String, ServerAttempts>>);

#[derive(Default)]
struct ServerAttempts {
    /// When the last retry began.
    last: Instant,
    /// Since when the first attempt in line waits, and when it last asked for its turn.
    first_in_line: Option<(Instant, Instant)>,
    /// The connections opened since the last failed attempt.
    opened: Vec<OpenedConnection>,
}

struct OpenedConnection {
    since: Instant,
    last_reply: LastReplyGetter,
    /// The earliest reply after the handshake that a waiting attempt has seen.
    replied: Option<Instant>,
}

impl OpenedConnection {
    fn proves_health(&mut self, now: Instant) -> bool {
        let Some(read) = (self.last_reply)() else { return false };
        if read <= self.since {
            return false;
        }
        let replied = *self.replied.get_or_insert(read);
        replied + PROVED_AFTER <= now
    }
}

impl ServerAttempts {
    /// Lets an attempt that waits `since` then begin, or returns when to ask again.
    fn take_turn(&mut self, since: Instant, now: Instant) -> Option<Instant> {
        // An attempt that has stopped asking was given up.
        let is_ahead = |(first, asked): (Instant, Instant)| {
            first < since && now < asked + 2 * RECHECK_INTERVAL
        };
        let is_first = !self.first_in_line.is_some_and(is_ahead);
        let next = self.last + ATTEMPT_INTERVAL;
        if self.is_healthy(now) || (is_first && next <= now) {
            self.last = now;
            self.first_in_line = None;
            return None;
        }
        if is_first {
            self.first_in_line = Some((since, now));
            return Some(next.min(now + RECHECK_INTERVAL));
        }
        Some(now + RECHECK_INTERVAL)
    }

    fn is_healthy(&mut self, now: Instant) -> bool {
        self.opened.iter_mut().any(|connection| connection.proves_health(now))
    }
}

impl ReconnectLimiter {
    /// Waits until a failed connection attempt to `server` may be retried.
    pub(crate) async fn turn(&self, server: &str, timer: &Timer) {
        // No turn is reserved in advance, because a caller that gives up would leave it unused.
        let since = clock::now();
        while let Some(until) = self.at(server, |attempts, now| attempts.take_turn(since, now)) {
            Sleep::new(until, timer.clone()).await;
        }
    }

    pub(crate) fn opened(&self, server: &str, last_reply: LastReplyGetter) {
        self.at(server, |attempts, now| {
            attempts.opened.retain(|connection| (connection.last_reply)().is_some());
            attempts.opened.push(OpenedConnection { since: now, last_reply, replied: None });
        });
    }

    /// After a failed attempt, older connections no longer prove that the server is healthy.
    pub(crate) fn failed(&self, server: &str) {
        self.at(server, |attempts, _| attempts.opened.clear());
    }

    fn at<T>(&self, server: &str, look: impl FnOnce(&mut ServerAttempts, Instant) -> T) -> T {
        let mut servers = lock(&self.0);
        look(servers.entry(server.to_owned()).or_default(), clock::now())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn opened_at(since: Instant, replied: Instant) -> ServerAttempts {
        let last_reply = Box::new(move || Some(replied));
        let opened = vec![OpenedConnection { since, last_reply, replied: None }];
        ServerAttempts { opened, ..ServerAttempts::default() }
    }

    #[test]
    fn attempts_stand_in_line_only_until_the_server_has_proved_healthy() {
        let opened = Instant(0) + PROVED_AFTER;
        let mut attempts = opened_at(opened, opened + RECHECK_INTERVAL);
        let mut admitted = |now| (0..10).filter(|_| attempts.take_turn(now, now).is_none()).count();
        assert_eq!(admitted(opened), 1);
        assert_eq!(admitted(opened + ATTEMPT_INTERVAL), 1);
        assert_eq!(admitted(opened + RECHECK_INTERVAL + PROVED_AFTER), 10);
    }

    /// The server may close it a moment later, which the reader has not seen yet.
    #[test]
    fn first_reply_on_an_old_connection_proves_nothing_yet() {
        let replied = Instant(0) + 5 * PROVED_AFTER;
        let mut attempts = opened_at(Instant(0), replied);
        let mut admitted = |now| (0..10).filter(|_| attempts.take_turn(now, now).is_none()).count();
        assert_eq!(admitted(replied), 1);
        assert_eq!(admitted(replied + PROVED_AFTER), 10);
    }

    #[test]
    fn attempt_that_has_waited_longest_is_next_unless_it_was_given_up() {
        let at = |ms| Instant(0) + Duration::from_millis(ms);
        let mut attempts = ServerAttempts { last: at(1000), ..ServerAttempts::default() };
        assert!(attempts.take_turn(at(1010), at(1150)).is_some());
        assert!(attempts.take_turn(at(1100), at(1200)).is_some());
        assert!(attempts.take_turn(at(1010), at(1201)).is_none());
        assert!(attempts.take_turn(at(1100), at(1300)).is_some());
        assert!(attempts.take_turn(at(1250), at(1500)).is_none());
    }
}
