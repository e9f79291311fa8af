//! Worker processes, which read commands from stdin and answer with lines of numbers.

use nix::sys::resource::{UsageWho, getrusage};
use nix::sys::time::TimeValLike;
use nix::time::{ClockId, clock_gettime};
use std::io::{BufRead, BufReader, Write};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

const ROLE: &str = "REDISMUTEX_BENCH_ROLE";
/// How long a worker may take to answer.
const TIMEOUT: Duration = Duration::from_secs(60);

/// `CLOCK_MONOTONIC` in nanoseconds, comparable between processes.
pub fn now() -> u64 {
    clock_gettime(ClockId::CLOCK_MONOTONIC).map_or(0, |time| Duration::from(time).as_nanos() as u64)
}

/// The CPU time of this process and of its children that have ended, in nanoseconds.
pub fn cpu_time() -> u64 {
    let of = |who| {
        let usage = getrusage(who).expect("a valid argument");
        (usage.user_time() + usage.system_time()).num_nanoseconds() as u64
    };
    of(UsageWho::RUSAGE_SELF) + of(UsageWho::RUSAGE_CHILDREN)
}

/// A command that starts this program again as a worker with `role`.
pub fn command(role: &str) -> Command {
    let mut command = Command::new(std::env::current_exe().expect("this program has a path"));
    command.env(ROLE, role);
    command
}

/// The role and arguments that [`command`] gave this process. `None` in the parent.
pub fn role() -> Option<Vec<String>> {
    Some(std::env::var(ROLE).ok()?.split(' ').map(str::to_owned).collect())
}

/// A worker process, stopped on drop.
pub struct Worker {
    child: Child,
    lines: BufReader<UnixStream>,
}

impl Worker {
    pub fn start(mut command: Command) -> Self {
        // The worker's stdout is a socket, because a pipe has no read timeout.
        let (ours, stdout) = UnixStream::pair().expect("a socket pair");
        ours.set_read_timeout(Some(TIMEOUT)).expect("a valid timeout");
        let child = command.stdin(Stdio::piped()).stdout(OwnedFd::from(stdout)).spawn();
        let child = child.unwrap_or_else(|error| panic!("cannot start {command:?}: {error}"));
        Self { child, lines: BufReader::new(ours) }
    }

    /// Writes a line to the worker's stdin. If the worker has exited, the next read reports it.
    pub fn say(&mut self, line: &str) {
        let stdin = self.child.stdin.as_mut().expect("its input is a pipe");
        let _ = stdin.write_all(format!("{line}\n").as_bytes());
    }

    /// Reads a line of numbers from the worker's stdout.
    pub fn numbers(&mut self) -> Result<Vec<u64>, String> {
        let mut line = String::new();
        match self.lines.read_line(&mut line) {
            Ok(0) => Err("its worker exited with an error".to_owned()),
            Ok(_) => (line.split_whitespace().map(str::parse).collect::<Result<_, _>>())
                .map_err(|_| format!("its worker printed {line:?}")),
            Err(_) => Err(format!("its worker gave no answer in {TIMEOUT:?}")),
        }
    }

    /// Reads a line that has one number.
    pub fn number(&mut self) -> Result<u64, String> {
        self.numbers()?.first().copied().ok_or_else(|| "its worker gave an empty answer".to_owned())
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Waits for a line from the parent process. Returns `false` if the parent has exited.
pub fn told() -> bool {
    let mut line = String::new();
    std::io::stdin().read_line(&mut line).is_ok_and(|read| read > 0)
}

/// Prints a line of numbers, which the parent process reads with [`Worker::numbers`].
pub fn tell(numbers: impl IntoIterator<Item = u64>) {
    let line: Vec<_> = numbers.into_iter().map(|number| number.to_string()).collect();
    println!("{}", line.join(" "));
}
