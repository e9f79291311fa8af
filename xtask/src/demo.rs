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

pub(crate) use failover::Topology;
pub(crate) use server::{Server, keep};

use crate::run::{Result, root};
use crate::servers::FileLock;
use failover::FailoverServers;
use history::History;
use style::{OutputStyle, processes};

/// The worker's path below the directory of a Cargo profile.
pub(crate) const WORKER: &str = "examples/demo_worker";

/// The options of `cargo xtask demo`.
pub(crate) struct Options {
    /// The URL of the user's server. With `None`, the demo starts a private server.
    pub(crate) url: Option<String>,
    /// If set, the demo starts a Sentinel service or a cluster, which fails over during the run.
    pub(crate) topology: Option<Topology>,
    pub(crate) workers: usize,
    /// If set, the workers share a semaphore with this many permits instead of a mutex.
    pub(crate) limit: Option<usize>,
    pub(crate) seconds: f64,
    /// Where to write the timeline as SVG.
    pub(crate) picture: Option<PathBuf>,
    /// The path of the worker program. With `None`, the demo builds it in release mode.
    pub(crate) worker: Option<PathBuf>,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            url: None,
            topology: None,
            workers: 8,
            limit: None,
            seconds: 5.0,
            picture: None,
            worker: None,
        }
    }
}

impl Options {
    fn check(&self) -> Result {
        match self {
            Self { workers: 0 | 65.., .. } => Err("--workers takes 1 to 64".to_owned()),
            Self { limit: Some(0 | 65..), .. } => Err("--limit takes 1 to 64".to_owned()),
            Self { seconds, .. } if !(0.1..=600.0).contains(seconds) => {
                Err("--seconds takes 0.1 to 600".to_owned())
            }
            Self { url: Some(_), topology: Some(_), .. } => {
                Err("--url cannot be combined with --sentinel or --cluster".to_owned())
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
    let history = match options.topology {
        None => {
            let server = Server::of(options.url.as_deref())?;
            contend(options, &server.url, &server.about, &worker()?, &dir)?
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
