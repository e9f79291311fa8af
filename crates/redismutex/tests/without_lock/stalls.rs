//! Measures stalls of the machine, which a client cannot tell from a silent server.

use redismutex_testkit::{Admin, PATIENCE};
use std::fs;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::thread;
use std::time::{Duration, Instant};

const REACTOR_NAME: &str = "redismutex-io";
const PING_INTERVAL: Duration = Duration::from_millis(100);
const SHORTEST_STALL: Duration = Duration::from_millis(50);
/// A server is silent after this time without an answer.
const SILENCE: Duration = Duration::from_secs(1);
/// For so long, calls skip a server that has failed.
const FAILURE_COUNTS_FOR: Duration = Duration::from_secs(3);

/// Rounds of pings that were late, and by how much.
pub(crate) struct Stalls {
    round_trip: Duration,
    late_rounds: Vec<(Range<Instant>, Duration)>,
}

impl Stalls {
    /// The pings to `servers` pass their relays, which run on the runtime of the clients.
    pub(crate) fn during<T>(
        servers: Vec<Admin>,
        round_trip: Duration,
        work: impl FnOnce() -> T,
    ) -> (T, Self) {
        let (working, ended) = channel::<()>();
        let reactor = Reactor::find();
        let (mut began, mut starved) = (Instant::now(), reactor.starved());
        let watch = thread::spawn(move || {
            let mut late_rounds = Vec::new();
            loop {
                let is_last = ended.recv_timeout(PING_INTERVAL) != Err(RecvTimeoutError::Timeout);
                for server in &servers {
                    server.send(&["PING"]).unwrap();
                }
                for server in &servers {
                    server.read(PATIENCE).unwrap();
                }
                let round = began..Instant::now();
                let of_pings = (round.end - began).saturating_sub(PING_INTERVAL + round_trip);
                let starved_before = std::mem::replace(&mut starved, reactor.starved());
                let delay = of_pings.max(starved.saturating_sub(starved_before));
                began = round.end;
                if delay >= SHORTEST_STALL {
                    late_rounds.push((round, delay));
                }
                if is_last {
                    return Self { round_trip, late_rounds };
                }
            }
        });
        let result = work();
        drop(working);
        (result, watch.join().unwrap())
    }

    /// Whether stalls can have made the server silent for a call. The pings are only a sample, so
    /// half of the time that a round trip leaves is enough.
    pub(crate) fn may_be_silence(&self, call: &Range<Instant>) -> bool {
        let is_near = |round: &Range<Instant>| {
            round.start < call.end && call.start < round.end + FAILURE_COUNTS_FOR
        };
        let near = self.late_rounds.iter().filter(|(round, _)| is_near(round));
        let stalled: Duration = near.map(|(_, delay)| *delay).sum();
        stalled >= SILENCE.saturating_sub(self.round_trip) / 2
    }
}

/// The library's thread that opens all connections. No ping passes it.
struct Reactor(Option<PathBuf>);

impl Reactor {
    fn find() -> Self {
        let is_reactor = |thread: &PathBuf| {
            fs::read_to_string(thread.join("comm")).is_ok_and(|it| it.starts_with(REACTOR_NAME))
        };
        Self(redismutex_testkit::own_threads().into_iter().find(is_reactor))
    }

    /// For how long it has waited for a processor so far. Only Linux tells.
    fn starved(&self) -> Duration {
        let stats = self.0.as_ref().and_then(|it| fs::read_to_string(it.join("schedstat")).ok());
        let nanos = stats.and_then(|it| it.split(' ').nth(1)?.parse().ok());
        Duration::from_nanos(nanos.unwrap_or(0))
    }
}
