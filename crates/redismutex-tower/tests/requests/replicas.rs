//! Three processes of `examples/service.rs`, through the faults that a service meets.

/// Sends the example's output to the test.
macro_rules! println {
    ($($text:tt)*) => { redismutex_testkit::child::say(&format!($($text)*)) };
}

#[path = "../../examples/service.rs"]
mod service;

use nix::sys::signal::Signal;
use redismutex_testkit::{PATIENCE, Sentinels, Server, child, eventually};
use std::collections::BTreeMap;
use std::io::{self, Write as _};
use std::net::TcpStream;
use std::sync::{Arc, Mutex, Weak};
use std::thread;
use std::time::{Duration, Instant};

/// The default `expiry`, and here also the length of a failover pause.
const LEASE: Duration = Duration::from_secs(7);

#[test]
#[ignore = "runs in a child process"]
fn replica() {
    if child::role().is_some() {
        service::main().unwrap();
    }
}

/// A term of a leader. A lease never becomes valid again, so it was valid from `first` to `last`.
#[derive(Clone, Copy, Debug)]
struct Term {
    replica: usize,
    /// When the first answer with this fence had arrived.
    first: Instant,
    /// When the last question with this answer was still to be sent.
    last: Instant,
}

struct Fleet {
    url: String,
    replicas: Vec<child::Process>,
    /// By fence.
    terms: Arc<Mutex<BTreeMap<u64, Term>>>,
}

impl Fleet {
    fn start(url: &str) -> Self {
        let url = format!("{url}?longest_lease={}", LEASE.as_secs());
        let mut fleet = Self { url, replicas: Vec::new(), terms: Arc::default() };
        (0..3).for_each(|_| fleet.add_replica());
        fleet
    }

    fn add_replica(&mut self) {
        let env = [("REDIS_URL", &*self.url), ("PORT", "0")];
        self.replicas.push(child::spawn("replicas::replica", "replica", &env));
        let replica = self.replicas.len() - 1;
        let (address, terms) = (self.address(replica), Arc::downgrade(&self.terms));
        thread::spawn(move || record_terms(replica, &address, &terms));
    }

    fn lines(&self, replica: usize, start: &str) -> Vec<String> {
        let said = self.replicas[replica].said();
        said.iter().filter_map(|line| line.strip_prefix(start)).map(str::to_owned).collect()
    }

    fn address(&self, replica: usize) -> String {
        eventually(|| !self.lines(replica, "listening on ").is_empty());
        self.lines(replica, "listening on ").remove(0)
    }

    fn reports(&self) -> Vec<String> {
        (0..self.replicas.len()).flat_map(|it| self.lines(it, "report for ")).collect()
    }

    /// Waits for a replica that leads at some time from now on.
    fn leader(&self) -> Term {
        let now = Instant::now();
        let find = || self.terms.lock().unwrap().values().copied().find(|term| term.last > now);
        eventually(|| find().is_some());
        find().unwrap()
    }

    /// Waits until there is a leader and the job runs.
    fn recovers(&self) {
        let reports = self.reports().len();
        self.leader();
        eventually(|| self.reports().len() > reports);
    }

    /// Returns how long after the signal the next leader was seen.
    fn terminate_leader(&mut self) -> Duration {
        let old = self.leader().replica;
        let sent = Instant::now();
        self.replicas[old].signal(Signal::SIGTERM);
        assert!(self.replicas[old].wait(PATIENCE).unwrap().success());
        let took = self.leader().first.saturating_duration_since(sent);
        self.add_replica();
        took
    }

    fn kill_and_stop_leaders(&mut self) {
        self.replicas[self.leader().replica].kill9();
        self.add_replica();
        let stopped = self.replicas[self.leader().replica].pause();
        self.recovers();
        drop(stopped);
        self.recovers();
    }

    fn assert_one_leader_at_a_time(&self) {
        let terms: Vec<_> = self.terms.lock().unwrap().values().copied().collect();
        for (at, earlier) in terms.iter().enumerate() {
            assert!(terms[at + 1..].iter().all(|later| earlier.last < later.first), "{terms:?}");
        }
    }

    fn assert_no_period_ran_twice(&self) {
        let mut reports = self.reports();
        reports.sort();
        assert!(reports.windows(2).all(|pair| pair[0] != pair[1]), "{reports:?}");
    }
}

/// Asks one replica for its role, until it or the fleet is gone.
fn record_terms(replica: usize, address: &str, terms: &Weak<Mutex<BTreeMap<u64, Term>>>) {
    loop {
        let asked = Instant::now();
        let (Ok(answer), Some(terms)) = (ask(address, "GET /role"), terms.upgrade()) else {
            return;
        };
        if let Some((_, fence)) = answer.split_once("leader ") {
            let term = Term { replica, first: Instant::now(), last: asked };
            terms.lock().unwrap().entry(fence.trim().parse().unwrap()).or_insert(term).last = asked;
        }
        thread::sleep(Duration::from_millis(25));
    }
}

fn ask(address: &str, request: &str) -> io::Result<String> {
    let mut stream = TcpStream::connect(address)?;
    stream.write_all(format!("{request} HTTP/1.0\r\n\r\n").as_bytes())?;
    io::read_to_string(stream)
}

/// Returns the times of the hand-overs after SIGTERM.
fn on_one_server(rounds: usize) -> Vec<Duration> {
    let server = Server::builder().persist(true).start();
    let mut fleet = Fleet::start(&server.bare_url());
    let round = |_| {
        fleet.kill_and_stop_leaders();
        server.restart();
        fleet.recovers();
        fleet.terminate_leader()
    };
    let hand_overs = (0..rounds).map(round).collect();
    fleet.assert_one_leader_at_a_time();
    fleet.assert_no_period_ran_twice();
    hand_overs
}

fn through_failovers(rounds: usize) {
    let sentinels = Sentinels::start();
    let fleet = Fleet::start(&sentinels.bare_url());
    for _ in 0..rounds {
        fleet.recovers();
        let old = sentinels.primary();
        old.kill9();
        let _ = sentinels.replacement_of(old);
        fleet.recovers();
        old.restart();
        sentinels.wait_until_linked();
    }
    fleet.assert_one_leader_at_a_time();
}

#[test]
fn replicas_survive_kill_stop_and_restart() {
    // Without a release, two thirds of the lease would be left at least.
    assert!(on_one_server(1)[0] < LEASE * 2 / 3);
}

#[test]
fn replicas_survive_a_failover() {
    through_failovers(1);
}

#[test]
#[ignore = "slow: cargo xtask slow chaos"]
fn replicas_for_long() {
    let hand_overs = thread::scope(|scope| {
        scope.spawn(|| through_failovers(5));
        on_one_server(5)
    });
    eprintln!("the next leader after SIGTERM: {hand_overs:?}");
    assert!(hand_overs.iter().all(|took| *took < Duration::from_secs(1)));
}

#[test]
fn replicas_share_the_rate() {
    let server = Server::start();
    let fleet = Fleet::start(&server.bare_url());
    let post = |replica, path| ask(&fleet.address(replica), &format!("POST {path}")).unwrap();
    assert!(post(0, "/users/7/export").contains("exported 7 under the fence Some"));
    let statuses = [0, 1, 2, 0, 1, 2].map(|replica| post(replica, "/search")[9..12].to_owned());
    assert_eq!(statuses, ["200", "200", "200", "200", "200", "429"]);
}
