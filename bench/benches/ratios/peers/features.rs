//! The round trips and the CPU time of each feature, through each interface.
//!
//! Neither depends much on what else the machine does. The CPU time is that of the client and the
//! server together, beside that of a peer's free lock.

use super::calls::{COMMAND, FLOCK, Feature};
use super::contender::command;
use crate::BenchRun;
use redismutex_bench::results::{CallCost, INTERFACES, Language, Measurement, Role};
use redismutex_bench::rounds::{PairedTimes, median};
use redismutex_bench::worker::Worker;
use redismutex_testkit::{Server, random_key};

const ROUNDS: usize = 7;
/// From this many callers or keys, one round has enough calls, and threads are out of place.
const CROWD: u64 = 1000;

/// `callers` run at once, and each makes `calls` one after another. Their first calls are spread
/// over `keys` new keys, their second calls over as many others, and so on.
#[derive(Clone, Copy)]
struct Size {
    name: &'static str,
    callers: u64,
    calls: u64,
    keys: u64,
}

const ALONE: Size = Size { name: "1 caller", callers: 1, calls: 100, keys: 1 };
const WARM_UP: Size = Size { calls: 3, ..ALONE };
const SIZES: [Size; 4] = [
    ALONE,
    Size { name: "103 callers", callers: 103, calls: 2, keys: 1 },
    Size { name: "9 973 callers", callers: 9973, calls: 1, keys: 1 },
    Size { name: "9 973 keys", callers: 9973, calls: 1, keys: 9973 },
];
/// Here each call takes all the keys.
const SIZES_OF_SEVERAL_KEYS: [Size; 3] = [
    Size { name: "2 keys", callers: 1, calls: 50, keys: 2 },
    Size { name: "103 keys", callers: 1, calls: 5, keys: 103 },
    Size { name: "9 973 keys", callers: 1, calls: 1, keys: 9973 },
];

/// One of our interfaces and its peer, by the names that their workers know.
struct Interface {
    language: Language,
    ours: &'static str,
    peer: &'static str,
}

struct Workers {
    ours: Worker,
    peer: Worker,
}

/// In the order of [`INTERFACES`].
const COLUMNS: [Interface; INTERFACES.len()] = [
    Interface { language: Language::Rust, ours: "async", peer: "rslock" },
    Interface { language: Language::Rust, ours: "blocking", peer: "rslock" },
    Interface { language: Language::Python, ours: "native", peer: "redis-py" },
    Interface { language: Language::Asyncio, ours: "aio.RedisMutex", peer: "redis.asyncio" },
    Interface { language: Language::Python, ours: "Lock", peer: "redis-py" },
    Interface { language: Language::Asyncio, ours: "aio.Lock", peer: "redis.asyncio" },
    Interface { language: Language::Rust, ours: COMMAND, peer: FLOCK },
];

impl Interface {
    fn applies(&self, feature: Feature, size: Size) -> bool {
        let has_tasks = self.language == Language::Asyncio || self.ours == "async";
        let has_feature = match feature {
            Feature::Lock | Feature::Semaphore | Feature::Rate | Feature::ReadWrite => true,
            Feature::SingleFlight if self.ours == COMMAND => false,
            // The fences of so many keys would not fit into the command's environment.
            Feature::SeveralKeys if self.ours == COMMAND => size.keys < CROWD,
            _ => !matches!(self.ours, "Lock" | "aio.Lock"),
        };
        has_feature && (has_tasks || size.callers < CROWD)
    }

    fn start(&self) -> Workers {
        let start = |name, role| {
            let mut worker = Worker::start(command(self.language, name, role));
            worker.numbers().expect("the worker starts");
            worker
        };
        Workers { ours: start(self.ours, Role::Ours), peer: start(self.peer, Role::Peer) }
    }

    fn measure(
        &self,
        run: &BenchRun,
        workers: &mut Workers,
        feature: Feature,
        size: Size,
    ) -> CallCost {
        let (server, Workers { ours, peer }) = (&run.server, workers);
        round(server, ours, feature, WARM_UP);
        round(server, peer, Feature::Lock, WARM_UP);
        let (size, alone) = (self.shortened(size), self.shortened(ALONE));
        let is_long = size.callers.max(size.keys) >= CROWD;
        let is_slow = self.ours == COMMAND && size.callers > 1;
        let rounds = if run.quick || is_long || is_slow { 1 } else { ROUNDS };
        let (mut times, mut trips) = (Vec::new(), Vec::new());
        for _ in 0..rounds {
            let before = round(server, peer, Feature::Lock, alone);
            let own = round(server, ours, feature, size);
            let after = round(server, peer, Feature::Lock, alone);
            times.push((own.cpu_us, f64::midpoint(before.cpu_us, after.cpu_us)));
            trips.push(own.round_trips);
        }
        let PairedTimes { ours_us, ratio, .. } = PairedTimes::of(&times);
        CallCost { round_trips: median(&mut trips), cpu_us: ours_us, ratio }
    }

    /// A process for each call takes long enough without many calls.
    fn shortened(&self, size: Size) -> Size {
        if self.ours == COMMAND { Size { calls: size.calls.div_ceil(20), ..size } } else { size }
    }
}

pub(crate) fn features(run: &BenchRun) {
    let mut workers = COLUMNS.each_ref().map(Interface::start);
    for (name, feature) in Feature::ALL {
        let is_several = feature == Feature::SeveralKeys;
        for &size in if is_several { &SIZES_OF_SEVERAL_KEYS[..] } else { &SIZES[..] } {
            let costs = COLUMNS.iter().zip(&mut workers).map(|(it, workers)| {
                it.applies(feature, size).then(|| it.measure(run, workers, feature, size))
            });
            let case = format!("{name}, {}", size.name);
            run.record(&case, Measurement::Interfaces { costs: costs.collect() });
        }
    }
}

/// The cost of one call, or with several keys that of one key.
struct Cost {
    round_trips: f64,
    cpu_us: f64,
}

fn round(server: &Server, worker: &mut Worker, feature: Feature, size: Size) -> Cost {
    let admin = server.admin();
    let stat = |section, field| -> f64 {
        admin.info(section, field).and_then(|it| it.parse().ok()).expect("a number in INFO")
    };
    let server_us = || (stat("cpu", "used_cpu_user") + stat("cpu", "used_cpu_sys")) * 1e6;
    let writes = || stat("stats", "total_writes_processed");
    let Size { callers, calls, keys, .. } = size;
    let (url, key) = (server.bare_url(), random_key());

    let server_before_us = server_us();
    let writes_before = writes();
    worker.say(&format!("calls {url} {key} {} {callers} {calls} {keys}", feature as u64));
    let client_us = worker.number().expect("the worker makes its calls") as f64 / 1e3;
    // The reply to the first `INFO stats` is counted too.
    let replies = writes() - writes_before - 1.0;
    let total_us = client_us + server_us() - server_before_us;

    let all_calls = (callers * calls) as f64;
    let keys_of_call = if feature == Feature::SeveralKeys { keys as f64 } else { 1.0 };
    Cost { round_trips: replies / all_calls, cpu_us: total_us / all_calls / keys_of_call }
}
