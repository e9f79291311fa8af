//! A process-wide limit on reconnection attempts to a failing server.
//!
//! Each mutex also has its own back-off. The shared limit is lifted as soon as the server is
//! healthy, because otherwise leases would expire while their mutexes queue to reconnect.

use super::clock;
use super::sleep::Sleep;
use super::timer::Timer;
use redismutex_core::Instant;
use redismutex_core::sync::{Mutex, lock};
use std::collections::HashMap;
use std::time::Duration;

/// The shortest time between two retries while the server is failing.
const ATTEMPT_INTERVAL: Duration = Duration::from_millis(200);
/// A connection that is still open this long after a reply proves that the server is healthy.
const PROVED_AFTER: Duration = Duration::from_secs(1);
/// How often a delayed attempt checks whether the server is healthy.
const RECHECK_INTERVAL: Duration = Duration::from_millis(100);
/// A cancelled attempt does not leave the line, so it loses its place after this long a silence.
const ABANDONED_AFTER: Duration = RECHECK_INTERVAL.saturating_mul(2);

/// Returns the time of a connection's last reply, or `None` once the connection is closed.
///
/// It runs under the limiter's mutex, so that one attempt takes each turn. It must lock nothing.
pub(crate) type LastReplyGetter = Box<dyn Fn() -> Option<Instant> + Send>;

/// Spaces out the process's attempts to reconnect to each failing server.
#[derive(Default)]
pub(crate) struct ReconnectLimiter(Mutex<HashMap<String, ServerAttempts>>);

/// The answer to an attempt that asks whether it may begin.
#[derive(Debug, PartialEq, Eq)]
enum Turn {
    Granted,
    AskAgainAt(Instant),
}

#[derive(Default)]
struct ServerAttempts {
    /// When the last retry began.
    last_turn_at: Instant,
    /// The attempt that has waited longest, among those that have asked since the last turn.
    first_in_line: Option<WaitingAttempt>,
    /// The connections opened since the last failed attempt.
    opened: Vec<OpenedConnection>,
}

#[derive(Clone, Copy)]
struct WaitingAttempt {
    waiting_since: Instant,
    last_asked_at: Instant,
}

impl WaitingAttempt {
    fn is_abandoned(self, now: Instant) -> bool {
        self.last_asked_at + ABANDONED_AFTER <= now
    }
}

struct OpenedConnection {
    opened_at: Instant,
    last_reply: LastReplyGetter,
    /// The earliest reply after the handshake that a waiting attempt has seen.
    first_reply_at: Option<Instant>,
}

impl OpenedConnection {
    fn new(opened_at: Instant, last_reply: LastReplyGetter) -> Self {
        Self { opened_at, last_reply, first_reply_at: None }
    }

    fn is_open(&self) -> bool {
        (self.last_reply)().is_some()
    }

    /// Records the first reply, and returns whether the connection has outlived it long enough.
    fn proves_health(&mut self, now: Instant) -> bool {
        let Some(last_reply_at) = (self.last_reply)() else { return false };
        // A failing server may still answer the handshake.
        if last_reply_at <= self.opened_at {
            return false;
        }
        let first_reply_at = *self.first_reply_at.get_or_insert(last_reply_at);
        first_reply_at + PROVED_AFTER <= now
    }
}

impl ServerAttempts {
    fn ask_for_turn(&mut self, waiting_since: Instant, now: Instant) -> Turn {
        if self.is_healthy(now) {
            return self.grant_turn(now);
        }
        let recheck_at = now + RECHECK_INTERVAL;
        // The oldest attempt goes first, or newer ones could take every turn.
        if let Some(first) = self.first_in_line
            && first.waiting_since < waiting_since
            && !first.is_abandoned(now)
        {
            return Turn::AskAgainAt(recheck_at);
        }
        let next_turn_at = self.last_turn_at + ATTEMPT_INTERVAL;
        if next_turn_at <= now {
            return self.grant_turn(now);
        }
        self.first_in_line = Some(WaitingAttempt { waiting_since, last_asked_at: now });
        Turn::AskAgainAt(next_turn_at.min(recheck_at))
    }

    fn grant_turn(&mut self, now: Instant) -> Turn {
        self.last_turn_at = now;
        self.first_in_line = None;
        Turn::Granted
    }

    fn is_healthy(&mut self, now: Instant) -> bool {
        self.opened.iter_mut().any(|connection| connection.proves_health(now))
    }
}

impl ReconnectLimiter {
    /// Waits until a failed connection attempt to `server` may be retried.
    pub(crate) async fn turn(&self, server: &str, timer: &Timer) {
        // No turn is reserved in advance, because a caller that gives up would leave it unused.
        let waiting_since = clock::now();
        while let Turn::AskAgainAt(until) =
            self.update(server, |attempts, now| attempts.ask_for_turn(waiting_since, now))
        {
            Sleep::new(until, timer.clone()).await;
        }
    }

    /// Records a new connection, whose replies may prove that the server is healthy.
    pub(crate) fn opened(&self, server: &str, last_reply: LastReplyGetter) {
        self.update(server, |attempts, now| {
            attempts.opened.retain(OpenedConnection::is_open);
            attempts.opened.push(OpenedConnection::new(now, last_reply));
        });
    }

    /// After a failed attempt, older connections no longer prove that the server is healthy.
    pub(crate) fn failed(&self, server: &str) {
        self.update(server, |attempts, _| attempts.opened.clear());
    }

    fn update<T>(&self, server: &str, change: impl FnOnce(&mut ServerAttempts, Instant) -> T) -> T {
        let mut servers = lock(&self.0);
        change(servers.entry(server.to_owned()).or_default(), clock::now())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn opened_at(since: Instant, replied: Instant) -> ServerAttempts {
        let last_reply = Box::new(move || Some(replied));
        let opened = vec![OpenedConnection::new(since, last_reply)];
        ServerAttempts { opened, ..ServerAttempts::default() }
    }

    #[test]
    fn attempts_stand_in_line_only_until_the_server_has_proved_healthy() {
        let opened = Instant(0) + PROVED_AFTER;
        let mut attempts = opened_at(opened, opened + RECHECK_INTERVAL);
        let mut admitted =
            |now| (0..10).filter(|_| attempts.ask_for_turn(now, now) == Turn::Granted).count();
        assert_eq!(admitted(opened), 1);
        assert_eq!(admitted(opened + ATTEMPT_INTERVAL), 1);
        assert_eq!(admitted(opened + RECHECK_INTERVAL + PROVED_AFTER), 10);
    }

    /// The server may close it a moment later, which the reader has not seen yet.
    #[test]
    fn first_reply_on_an_old_connection_proves_nothing_yet() {
        let replied = Instant(0) + 5 * PROVED_AFTER;
        let mut attempts = opened_at(Instant(0), replied);
        let mut admitted =
            |now| (0..10).filter(|_| attempts.ask_for_turn(now, now) == Turn::Granted).count();
        assert_eq!(admitted(replied), 1);
        assert_eq!(admitted(replied + PROVED_AFTER), 10);
    }

    #[test]
    fn attempt_that_has_waited_longest_is_next_unless_it_was_given_up() {
        let at = |ms| Instant(0) + Duration::from_millis(ms);
        let mut attempts = ServerAttempts { last_turn_at: at(1000), ..ServerAttempts::default() };
        assert_eq!(attempts.ask_for_turn(at(1010), at(1150)), Turn::AskAgainAt(at(1200)));
        assert_eq!(attempts.ask_for_turn(at(1100), at(1200)), Turn::AskAgainAt(at(1300)));
        assert_eq!(attempts.ask_for_turn(at(1010), at(1201)), Turn::Granted);
        assert_eq!(attempts.ask_for_turn(at(1100), at(1300)), Turn::AskAgainAt(at(1400)));
        assert_eq!(attempts.ask_for_turn(at(1250), at(1500)), Turn::Granted);
    }
}
