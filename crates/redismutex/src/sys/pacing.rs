//! A process-wide limit on reconnection attempts to a failing server.
//!
//! Each mutex also has its own back-off. The shared limit is lifted as soon as the server is
//! healthy, because otherwise leases would expire while their mutexes queue to reconnect.

use super::clock;
use super::sleep::Sleep;
use super::timer::Timer;
use redismutex_core::Instant;
use redismutex_core::engine::lock;
use std::collections::HashMap;
use std::sync::Mutex;
use std::time::Duration;

const ATTEMPT_INTERVAL: Duration = Duration::from_millis(200);
/// A connection of this age that has received replies proves that the server is healthy.
const PROVED_AFTER: Duration = Duration::from_secs(1);
/// How often a delayed attempt checks whether the server is healthy.
const RECHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Returns the time of a connection's last reply, or `None` once the connection is closed.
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
    /// The connections opened since the last failed attempt, each with its opening time.
    opened: Vec<(Instant, LastReplyGetter)>,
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

    fn is_healthy(&self, now: Instant) -> bool {
        self.opened.iter().any(|(since, last_reply)| {
            *since + PROVED_AFTER <= now && last_reply().is_some_and(|read| read > *since)
        })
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
            attempts.opened.retain(|(_, last_reply)| last_reply().is_some());
            attempts.opened.push((now, last_reply));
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

    #[test]
    fn attempts_stand_in_line_only_until_the_server_has_proved_healthy() {
        let opened = Instant(0) + PROVED_AFTER;
        let mut attempts = ServerAttempts::default();
        attempts.opened.push((opened, Box::new(move || Some(opened + RECHECK_INTERVAL))));
        let mut admitted = |now| (0..10).filter(|_| attempts.take_turn(now, now).is_none()).count();
        assert_eq!(admitted(opened), 1);
        assert_eq!(admitted(opened + ATTEMPT_INTERVAL), 1);
        assert_eq!(admitted(opened + PROVED_AFTER), 10);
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
