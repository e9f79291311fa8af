//! One call of each feature through the Rust APIs and the command line, with no work under it.

use super::library::Library;
use redismutex::Once;
use std::process::{Command, Stdio};
use std::time::Duration;

/// The name of the command line as a library, and that of its peer.
pub(super) const COMMAND: &str = "command line";
pub(super) const FLOCK: &str = "flock";

const PERMITS: u32 = 5;
/// The calls in a second. No workload reaches it.
const RATE: u32 = 20_000;
const SECOND: Duration = Duration::from_secs(1);
const DAY: Duration = Duration::from_secs(24 * 3600);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Feature {
    Lock,
    Semaphore,
    Rate,
    ReadWrite,
    SeveralKeys,
    Once,
    SingleFlight,
    Leader,
}

impl Feature {
    /// A worker is told a feature by its place here, which `python/bench/worker.py` shares.
    pub(super) const ALL: [(&str, Self); 8] = [
        ("lock", Self::Lock),
        ("semaphore", Self::Semaphore),
        ("rate", Self::Rate),
        ("read-write lock", Self::ReadWrite),
        ("several keys", Self::SeveralKeys),
        ("`once`", Self::Once),
        ("single flight", Self::SingleFlight),
        ("leader", Self::Leader),
    ];
}

/// A call takes the first of `keys`, or for [`Feature::SeveralKeys`] all of them.
pub(super) struct Call {
    pub(super) feature: Feature,
    pub(super) keys: Vec<String>,
    /// Whether it takes the write lock of [`Feature::ReadWrite`].
    pub(super) writes: bool,
}

/// The async or the blocking mutex with the settings of a call.
macro_rules! configured {
    ($mutex:expr, $call:expr) => {
        match $call.feature {
            Feature::Semaphore => $mutex.clone().with_limit(PERMITS),
            Feature::Rate => $mutex.clone().with_limit(RATE).with_min_hold(SECOND),
            _ => $mutex.clone().with_shared(!$call.writes),
        }
    };
}

impl Call {
    pub(super) async fn make(self, library: &Library) -> Result<(), redismutex::Error> {
        let key = self.keys[0].clone();
        match library {
            Library::Command { url } => run(&mut self.command(url)),
            Library::Flock => run(Command::new("flock").args(["/dev/null", "true"])),
            _ if self.feature == Feature::Lock => {
                library.release(library.acquire(&key).await).await;
            }
            Library::Async { mutex, .. } => match self.feature {
                Feature::SeveralKeys => mutex.acquire_all(self.keys).await?.release().await?,
                Feature::Once => {
                    if let Once::Run(turn) = mutex.once(key, DAY).await? {
                        turn.finish(0).await?;
                    }
                }
                Feature::SingleFlight => drop(mutex.get_or_compute(key, DAY, async || "1").await?),
                Feature::Leader => mutex.lead(key, |_| async {}).await?,
                _ => configured!(mutex, self).acquire(key).await?.release().await?,
            },
            Library::Blocking(mutex) => match self.feature {
                Feature::SeveralKeys => mutex.acquire_all(self.keys)?.release()?,
                Feature::Once => {
                    if let Once::Run(turn) = mutex.once(key, DAY)? {
                        turn.finish(0)?;
                    }
                }
                Feature::SingleFlight => drop(mutex.get_or_compute(key, DAY, || "1")?),
                Feature::Leader => mutex.lead(key, |_| ())?,
                _ => configured!(mutex, self).acquire(key)?.release()?,
            },
            _ => unreachable!("the peers have only locks"),
        }
        Ok(())
    }

    fn command(&self, url: &str) -> Command {
        let words = match self.feature {
            Feature::Semaphore => format!("run --limit {PERMITS}"),
            Feature::Rate => format!("run --limit {RATE} --min-hold 1s"),
            Feature::ReadWrite if !self.writes => "run --shared".to_owned(),
            Feature::Lock | Feature::ReadWrite | Feature::SeveralKeys => "run".to_owned(),
            Feature::Once => "once --every 1d".to_owned(),
            Feature::Leader => "lead".to_owned(),
            Feature::SingleFlight => unreachable!("the command line has no single flight"),
        };
        let mut command = Command::new(crate::command_line::program());
        command.args(words.split(' ')).arg("--quiet").env("REDISMUTEX_URL", url);
        command.args(self.keys[1..].iter().map(|key| format!("--also={key}")));
        command.args([&self.keys[0], "true"]);
        command
    }
}

fn run(command: &mut Command) {
    let status = command.stdin(Stdio::null()).status().expect("it can be started");
    assert!(status.success(), "{}: {status}", command.get_program().display());
}
