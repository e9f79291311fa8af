//! `cargo xtask demo`: several processes contend for one key, and a timeline shows each hold.

mod failover;
mod history;
mod picture;
mod server;
mod style;
mod timeline;
mod workers;

/// The testkit's history checker. These files use only `std`, whereas a dependency on the testkit
/// would compile Lua before the first demo.
#[allow(dead_code, unreachable_pub, reason = "the demo uses only a part")]
#[path = "../../crates/testkit/src/history"]
mod checker {
    pub(super) mod check;
    pub(super) mod event;
    pub(super) mod report;
}

use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, thread};

pub(crate) use server::{Server, keep};

use crate::run::{Result, root};
use crate::servers::FileLock;
use failover::{FailoverServers, Topology};
use history::History;
use style::{OutputStyle, processes};

/// The worker's path below the directory of a Cargo profile.
pub(crate) const WORKER: &str = "examples/demo_worker";

#[derive(clap::Parser)]
pub(crate) struct Options {
    /// Use your own server instead of a private one
    #[arg(long, group = "servers")]
    url: Option<String>,
    /// Use a private service with Sentinels, with a failover in the middle
    #[arg(long, group = "servers")]
    sentinel: bool,
    /// Use a private cluster, with a failover in the middle
    #[arg(long, group = "servers")]
    cluster: bool,
    /// The number of processes
    #[arg(long, default_value_t = 8)]
    workers: usize,
    /// Use a semaphore with this many permits
    #[arg(long)]
    limit: Option<usize>,
    /// How long to run
    #[arg(long, default_value_t = 5.0)]
    seconds: f64,
    /// Also write the timeline as SVG
    #[arg(long, value_name = "FILE")]
    picture: Option<PathBuf>,
    /// The path of the worker program. With `None`, the demo builds it in release mode.
    #[arg(skip)]
    worker: Option<PathBuf>,
}

impl Options {
    /// The gate's demo, with a `worker` that is already built.
    pub(crate) fn short(worker: PathBuf) -> Self {
        Self { worker: Some(worker), ..clap::Parser::parse_from(["demo", "--seconds=1"]) }
    }

    fn topology(&self) -> Option<Topology> {
        match self {
            Self { sentinel: true, .. } => Some(Topology::Sentinel),
            Self { cluster: true, .. } => Some(Topology::Cluster),
            _ => None,
        }
    }

    fn check(&self) -> Result {
        match self {
            Self { workers: 0 | 65.., .. } => Err("--workers takes 1 to 64".to_owned()),
            Self { limit: Some(0 | 65..), .. } => Err("--limit takes 1 to 64".to_owned()),
            Self { seconds, .. } if !(0.1..=600.0).contains(seconds) => {
                Err("--seconds takes 0.1 to 600".to_owned())
            }
            _ => Ok(()),
        }
    }
}

/// Runs the demo. Fails if more workers held the lock at a time than its limit allows.
pub(crate) fn command(options: &Options) -> Result {
    options.check()?;
    let dir = root().join("target/demo");
    // Run one demo at a time: two would share `dir` and distort each other's timings.
    let _lock = FileLock::wait(&dir.join(".lock"), || {
        println!("waiting for another demo to end");
    })?;
    let worker = || match &options.worker {
        Some(worker) => Ok(worker.clone()),
        None => workers::build(WORKER, &["--example", "demo_worker"]),
    };
    // The server comes first, so that a missing one is reported before a minute of compiling.
    let history = match options.topology() {
        None => {
            let server = Server::of(options.url.as_deref())?;
            let worker = worker()?;
            if options.url.is_none() {
                println!("a server that has just started grants no lock for 3 s");
            }
            contend(options, &server.url, &server.about, &worker, &dir)?
        }
        Some(topology) => {
            server::find()?;
            contend_through_a_failover(options, topology, &worker()?, &dir)?
        }
    };
    if let Some(file) = &options.picture {
        let uncoloured = OutputStyle { colours: false, width: 100 };
        let title = "who held the lock, and who waited, while a replica took over";
        let picture = picture::of(&timeline::rows(&history, &uncoloured), title);
        fs::write(file, picture).map_err(|error| format!("{}: {error}", file.display()))?;
    }
    show(&history)
}

fn contend(
    options: &Options,
    url: &str,
    about: &str,
    worker: &Path,
    dir: &Path,
) -> Result<History> {
    let workers = processes(options.workers);
    let seconds = options.seconds;
    let limit = options.limit.map(|limit| format!(" with limit {limit}")).unwrap_or_default();
    println!("{workers}, one key{limit}, {seconds} s, on {about}");
    let files = workers::contend(options, url, worker, dir)?;
    Ok(History { limit: options.limit.unwrap_or(1), ..History::read(&files)? })
}

fn contend_through_a_failover(
    options: &Options,
    topology: Topology,
    worker: &Path,
    dir: &Path,
) -> Result<History> {
    let program = workers::build("demo-servers", &["--features=servers", "--bin=demo-servers"])?;
    let servers = FailoverServers::start(&program, topology, &workers::key())?;
    thread::scope(|scope| {
        let failover = scope.spawn(|| {
            thread::sleep(Duration::from_secs_f64(options.seconds / 3.0));
            servers.fail_over()
        });
        let history = contend(options, &servers.url, topology.about(), worker, dir);
        let failover = failover.join().map_err(|_| "the failover panicked".to_owned())?;
        Ok(History { failover: Some(failover?), ..history? })
    })
}

/// Prints the timeline and the summary, and checks the limit and the fences.
fn show(history: &History) -> Result {
    let style = OutputStyle::of_stdout();
    println!();
    print!("{}", timeline::draw(history, &style));
    println!();
    print!("{}", history.summary(&style));
    match history.violations().first() {
        None => Ok(()),
        Some(first) => {
            let what =
                if history.limit == 1 { "was not exclusive" } else { "failed as a semaphore" };
            Err(format!("the lock {what}: {first}; the events are in target/demo/"))
        }
    }
}
