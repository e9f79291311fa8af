//! How often this process connects to a server in trouble, however many mutexes it has.
//!
//! Each mutex has a back-off of its own; this is the limit for all of them together. It ends as
//! soon as the server is well, or many mutexes would stand in line while their leases end.

use super::clock;
use super::sleep::Sleep;
use super::timer::Timer;
use redismutex_core::Instant;
use redismutex_core::engine::lock;
use std::collections::HashMap;
use std::sync::Mutex;
use std::time::Duration;

/// The least time between two repeated attempts.
const ATTEMPT_INTERVAL: Duration = Duration::from_millis(200);
/// A connection that is used and has stood for this long proves that the server is well.
const PROVED_AFTER: Duration = Duration::from_secs(1);
/// How soon an attempt that waits for its turn notices that the server is well.
const RECHECK_INTERVAL: Duration = Duration::from_millis(100);

/// When a connection last read a reply; `None`: it has ended.
pub(crate) type LastReply = Box<dyn Fn() -> Option<Instant> + Send>;

/// The attempts to connect of all mutexes, by server.
#[derive(Default)]
pub(crate) struct Pacing(Mutex<HashMap<String, Pace>>);

#[derive(Default)]
struct Pace {
    /// When the last repeated attempt began.
    last: Instant,
    /// The connections that were opened since an attempt last failed.
    opened: Vec<(Instant, LastReply)>,
}

impl Pace {
    fn is_well(&self, now: Instant) -> bool {
        self.opened.iter().any(|(since, last_reply)| {
            *since + PROVED_AFTER <= now && last_reply().is_some_and(|read| read > *since)
        })
    }
}

impl Pacing {
    /// Waits until another attempt to connect to `server` may begin, after one that came to
    /// nothing.
    pub(crate) async fn turn(&self, server: &str, timer: &Timer) {
        // Turns are not reserved: callers that give up would leave gaps.
        let turn = || {
            self.at(server, |pace, now| {
                let next = pace.last + ATTEMPT_INTERVAL;
                if now < next && !pace.is_well(now) {
                    return Some(next.min(now + RECHECK_INTERVAL));
                }
                pace.last = now;
                None
            })
        };
        while let Some(until) = turn() {
            Sleep::new(until, timer.clone()).await;
        }
    }

    /// A connection was opened.
    pub(crate) fn opened(&self, server: &str, last_reply: LastReply) {
        self.at(server, |pace, now| {
            pace.opened.retain(|(_, last_reply)| last_reply().is_some());
            pace.opened.push((now, last_reply));
        });
    }

    /// An attempt has failed: what stands already proves nothing.
    pub(crate) fn failed(&self, server: &str) {
        self.at(server, |pace, _| pace.opened.clear());
    }

    fn at<T>(&self, server: &str, look: impl FnOnce(&mut Pace, Instant) -> T) -> T {
        let mut paces = lock(&self.0);
        look(paces.entry(server.to_owned()).or_default(), clock::now())
    }
}
