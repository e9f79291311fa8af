//! `cargo bench -p redismutex-bench -- [--quick] [WORKLOAD...]`: redismutex beside baselines.
//!
//! `--save` writes `bench/results.json` after each workload; with workloads it replaces only their
//! rows. `--page` measures nothing: it draws the plots from that file and prints the tables of
//! `docs/internals/benchmarks.md`. The Python libraries are those that `cargo xtask bench` last
//! installed.

mod command_line;
mod peers;
mod scale;
mod server_time;
mod shares;

use nix::sys::resource::{Resource, getrlimit, setrlimit};
use redismutex_bench::results::{Measurement, Results, Row};
use redismutex_bench::rounds::PairedTimes;
use redismutex_bench::{floor, page, worker};
use redismutex_testkit::{Server, random_key};
use std::cell::RefCell;
use std::error::Error;
use std::fs;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Instant;

const RESULTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/results.json");
const EVERY_LIBRARY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../target/every-library.md");
const IMAGES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/images");

type Workload = (&'static str, fn(&BenchRun));

const WORKLOADS: [Workload; 13] = [
    ("one-lock", peers::one_lock),
    ("hand-off", peers::hand_off),
    (peers::CONTENDED, peers::contended),
    ("many-locks", peers::many_locks),
    ("idle-waiters", peers::idle_waiters),
    ("production", peers::production),
    ("services", peers::services),
    ("features", peers::features),
    ("tls", peers::tls),
    ("command-line", command_line::run),
    ("server-time", server_time::run),
    ("shares", shares::run),
    ("scale", scale::run),
];

/// What every workload is given: a server, how long to measure, and a place for its results.
struct BenchRun {
    server: Server,
    field: RefCell<peers::Field>,
    /// The number of rounds of the workloads that have no peers.
    rounds: usize,
    /// `--quick`: fewer cases and shorter measurements.
    quick: bool,
    /// The name of the workload that is running.
    workload: &'static str,
    rows: RefCell<Vec<Row>>,
}

impl BenchRun {
    /// Prints a result, and stores it for `results.json`.
    fn record(&self, case: &str, value: Measurement) {
        let row = Row { workload: self.workload.to_owned(), case: case.to_owned(), value };
        println!("{row}");
        self.rows.borrow_mut().push(row);
    }

    fn compared(&self, case: &str, baseline: &str, times: PairedTimes) {
        self.record(case, Measurement::Comparison { baseline: baseline.to_owned(), times });
    }

    fn figure(&self, case: &str, amount: f64, decimals: usize, unit: &str) {
        self.record(case, Measurement::Figure { amount, decimals, unit: unit.to_owned() });
    }
}

fn main() -> Result<(), Box<dyn Error>> {
    if let Some(role) = worker::role() {
        work_as(&role[0], &role[1..]);
        return Ok(());
    }
    let (flags, names): (Vec<_>, Vec<_>) =
        std::env::args().skip(1).partition(|word| word.starts_with('-'));
    let has = |flag: &str| flags.iter().any(|word| word == flag);
    let known = WORKLOADS.map(|(name, _)| name);
    if let Some(name) = names.iter().find(|name| !known.contains(&name.as_str())) {
        return Err(format!("no workload {name}: choose from {}", known.join(", ")).into());
    }
    if has("--page") {
        let results = serde_json::from_str(&fs::read_to_string(RESULTS)?)?;
        for (name, plot) in page::plots(&results) {
            fs::write(format!("{IMAGES}/{name}"), plot)?;
        }
        fs::write(EVERY_LIBRARY, page::every_library(&results))?;
        print!("{}", page::tables(&results));
        return Ok(());
    }
    measure(&names, has("--quick"), has("--save"))
}

/// Runs the named workloads, or all if `names` is empty. A failure does not stop the others.
fn measure(names: &[String], quick: bool, save: bool) -> Result<(), Box<dyn Error>> {
    // A thousand workers or connections exceed the usual limit of open files.
    let (_, most) = getrlimit(Resource::RLIMIT_NOFILE)?;
    setrlimit(Resource::RLIMIT_NOFILE, most, most)?;
    let (started, server) = (Instant::now(), Server::start());
    let (machine, peers) = (machine(&server), peers::versions());
    let mut results = Results { machine, peers, quick, seconds: 0, rows: Vec::new() };
    if save && !names.is_empty() {
        let saved: Results = serde_json::from_str(&fs::read_to_string(RESULTS)?)?;
        if saved.machine != results.machine {
            return Err(
                format!("the saved results are from {}: save a full run", saved.machine).into()
            );
        }
        results = Results { quick: quick || saved.quick, ..saved };
    }
    let field = peers::Field::new(&server).into();
    let rounds = if quick { 1 } else { 11 };
    let mut run = BenchRun { server, field, rounds, quick, workload: "", rows: RefCell::default() };
    let mut failures = Vec::new();
    for (name, work) in WORKLOADS {
        if !names.is_empty() && names.iter().all(|word| word != name) {
            continue;
        }
        run.workload = name;
        if !page::LEADING.contains(&name) {
            run.field.get_mut().stop();
        }
        if catch_unwind(AssertUnwindSafe(|| work(&run))).is_err() {
            run.record("all", Measurement::Failure { reason: "the workload panicked".to_owned() });
            run.field.get_mut().stop();
        }
        println!("{name} ended after {} s", started.elapsed().as_secs());
        let rows = run.rows.take();
        let failed = rows.iter().filter(|row| matches!(row.value, Measurement::Failure { .. }));
        failures.extend(failed.map(Row::to_string));
        results.rows.retain(|row| row.workload != name);
        results.rows.extend(rows);
        results.rows.sort_by_key(|row| WORKLOADS.iter().position(|it| it.0 == row.workload));
        if names.is_empty() {
            results.seconds = started.elapsed().as_secs();
        }
        if save {
            fs::write(RESULTS, serde_json::to_string_pretty(&results)? + "\n")?;
        }
    }
    failures.iter().for_each(|failure| eprintln!("{failure}"));
    if failures.is_empty() {
        return Ok(());
    }
    Err(format!("{} measurements failed; the output above has their errors", failures.len()).into())
}

fn machine(server: &Server) -> String {
    let info = fs::read_to_string("/proc/cpuinfo").unwrap_or_default();
    let model = info.lines().find_map(|line| line.strip_prefix("model name")?.split_once(": "));
    let model = model.map_or(std::env::consts::ARCH, |(_, model)| model);
    let kind = if info.contains(" hypervisor") { "virtual machine" } else { "machine" };
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let name = server.admin().info("server", "valkey_version").map_or("Redis", |_| "Valkey");
    format!("a {kind} with {cores} cores ({model}), {name} {}", server.version())
}

/// The entry point of a worker process.
fn work_as(role: &str, words: &[String]) {
    match role {
        "library" => peers::serve(&words.join(" ")),
        "unguarded" => command_line::worker(words),
        "scale" => scale::worker(words),
        other => panic!("no such role: {other}"),
    }
}

/// A key that is busy for a moment. A mutex that waits for it stays subscribed, as a service's
/// does, which makes each later lock cost more.
fn briefly_busy_key(url: &str) -> String {
    let key = random_key();
    let mut set = redis::cmd("SET");
    set.arg(&key).arg("busy").arg("PX").arg(200).exec(&mut floor::connect(url)).expect("a reply");
    key
}

fn runtime() -> tokio::runtime::Runtime {
    tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime")
}
