//! Workers that contend for semaphores and read-write locks, and a check of every grant.

use crate::crowd::Ends;
use redismutex::blocking::{RedisMutex, interruptible};
use redismutex::{Error, Lease, Loss};
use redismutex_core::protocol::Share;
use redismutex_testkit::{Rng, eventually};
use std::collections::HashMap;
use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

const fn share(permits: u32, limit: u32) -> Option<Share> {
    Some(Share { permits, limit })
}
const READER: Option<Share> = Some(Share::READER);
const WRITER: Option<Share> = None;

/// The name of each lock, and what each of its workers takes.
const LOCKS: [(&str, &[Option<Share>]); 3] = [
    ("semaphore", &[share(1, 3), share(1, 3), share(1, 3), share(2, 3), share(1, 4), share(1, 2)]),
    ("read-write", &[READER, READER, READER, WRITER]),
    (RESIDENTS, &[share(1, 3); 4]),
];
/// The lock whose holders stay for the whole run. Its fourth worker must never get in.
pub(super) const RESIDENTS: &str = "residents";

/// The settings of a run.
pub(super) struct Load {
    /// For each set of locks, a URL and the hash tag of its keys.
    pub(super) targets: Vec<(String, String)>,
    /// The expiry and `longest_lease`.
    pub(super) lease: Duration,
    /// Each hold lasts up to one of these times.
    pub(super) holds: &'static [Duration],
}

/// What happened in a run. It is displayed as cells of a Markdown table.
#[derive(Debug, Default)]
pub(super) struct Counts {
    pub(super) grants: u64,
    /// The valid holders at each grant that exceeded a limit.
    pub(super) excesses: Vec<Vec<String>>,
    /// The holders that the server disowned although their lease was valid.
    pub(super) taken_away: Vec<String>,
    /// The holders that reached no server before their lease ended.
    pub(super) expired: u64,
}

impl Counts {
    pub(super) fn assert_sound(&self) {
        assert!(
            self.grants > 0 && self.excesses.is_empty() && self.taken_away.is_empty(),
            "{self:#?}"
        );
    }
}

impl fmt::Display for Counts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { grants, excesses, taken_away, expired } = self;
        write!(f, "{grants} | {} | {} | {expired}", excesses.len(), taken_away.len())
    }
}

/// A guard that has not been released yet.
struct Hold {
    key: String,
    token: String,
    lease: Lease,
}

/// The state that the workers of a run share.
#[derive(Default)]
pub(super) struct Run {
    holds: Mutex<Vec<Hold>>,
    counts: Mutex<Counts>,
    is_over: Arc<AtomicBool>,
}

impl Load {
    pub(super) fn client(&self, url: &str) -> RedisMutex {
        let builder = RedisMutex::builder(url).expiry(self.lease).longest_lease(self.lease);
        builder.block_time(self.lease * 2).build().unwrap()
    }

    /// Runs the workers, which take turns on three clients for each URL, while `disturb` runs.
    pub(super) fn run(&self, disturb: impl FnOnce(&Run)) -> Counts {
        let run = Run::default();
        let mut clients = HashMap::new();
        std::thread::scope(|scope| {
            let _ends = Ends(&run.is_over);
            for (url, tag) in &self.targets {
                let clients =
                    clients.entry(url).or_insert_with(|| [(); 3].map(|()| self.client(url)));
                for (name, workers) in LOCKS {
                    let holds = (name != RESIDENTS).then_some(self.holds);
                    for (share, client) in workers.iter().zip(clients.iter().cycle().cloned()) {
                        let mutex = match *share {
                            WRITER => client,
                            READER => client.shared(),
                            Some(Share { permits, limit }) => {
                                client.with_limit(limit).with_permits(permits)
                            }
                        };
                        let (run, key) = (&run, key(tag, name));
                        scope.spawn(move || run.work(&mutex, &key, holds));
                    }
                }
            }
            disturb(&run);
        });
        run.counts.into_inner().unwrap()
    }
}

pub(super) fn key(tag: &str, name: &str) -> String {
    format!("{{{tag}}}:{name}")
}

impl Run {
    /// Waits until the locks have changed hands a number of times.
    pub(super) fn await_grants(&self) {
        let grants = || self.counts.lock().unwrap().grants;
        let before = grants();
        eventually(|| grants() > before + 20);
    }

    fn is_over(&self) -> bool {
        self.is_over.load(Ordering::Relaxed)
    }

    /// Acquires and releases until the run is over. Without `holds`, it keeps what it gets.
    fn work(&self, mutex: &RedisMutex, key: &str, holds: Option<&[Duration]>) {
        const STEP: Duration = Duration::from_millis(100);
        let mut rng = Rng::any();
        while !self.is_over() {
            let is_over = self.is_over.clone();
            let interrupt = move || is_over.load(Ordering::Relaxed);
            let guard = match interruptible(interrupt, || mutex.acquire(key)) {
                Ok(guard) => guard,
                Err(Error::Interrupted) => return,
                Err(Error::BlockTimeExceeded { .. } | Error::Unavailable { .. }) => continue,
                Err(error) => panic!("{error}"),
            };
            let token = guard.value().to_owned();
            self.enter(Hold { key: key.to_owned(), token: token.clone(), lease: guard.lease() });
            let length = holds.map_or(Duration::MAX, |holds| rng.pick(holds).mul_f64(rng.part()));
            let begun = Instant::now();
            while let Some(left) = length.checked_sub(begun.elapsed()) {
                if self.is_over() || guard.lost_within(left.min(STEP)) {
                    break;
                }
            }
            self.holds.lock().unwrap().retain(|hold| hold.token != token);
            if let Err(Error::Lost { loss, .. }) = guard.release() {
                let mut counts = self.counts.lock().unwrap();
                match loss {
                    Loss::Expired(_) => counts.expired += 1,
                    _ => {
                        counts
                            .taken_away
                            .push(format!("{key} {token} after {:?}", begun.elapsed()));
                    }
                }
            }
        }
    }

    /// Records a grant, and checks the permits of all valid holders against their smallest limit.
    fn enter(&self, hold: Hold) {
        let (mut holds, key) = (self.holds.lock().unwrap(), hold.key.clone());
        holds.push(hold);
        // A lost lease never becomes valid again, so all of these were valid at the same moment.
        let valid = holds.iter().filter(|hold| hold.key == key && hold.lease.is_valid());
        let tokens: Vec<_> = valid.map(|hold| hold.token.clone()).collect();
        let writer = Share { permits: 1, limit: 1 };
        let shares = tokens.iter().map(|token| Share::of_token(token).unwrap_or(writer));
        let used: u32 = shares.clone().map(|share| share.permits).sum();
        let is_exceeded = shares.clone().any(|share| used > share.limit);
        let mut counts = self.counts.lock().unwrap();
        counts.grants += 1;
        if is_exceeded {
            counts.excesses.push(tokens);
        }
    }
}
