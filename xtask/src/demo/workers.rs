//! Builds, starts and waits for the contending processes.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use super::Options;
use crate::run::{self, Result, cargo};

/// How long to wait for the workers to exit. This exceeds their `block_time`, so that a worker that
/// cannot get the lock reports its own error first.
const EXIT_TIMEOUT: Duration = Duration::from_secs(40);

pub(crate) fn key() -> String {
    format!("redismutex-demo-{}", std::process::id())
}

/// Builds with the Cargo arguments `target`, and returns the path of the executable `program`.
pub(crate) fn build(program: &str, target: &[&str]) -> Result<PathBuf> {
    let file = run::built()?.join("release").join(program);
    let mut build = cargo();
    if file.exists() {
        build.arg("--quiet");
    } else {
        println!("building {program}, which takes a while the first time");
    }
    build.args(["build", "--release", "-p", "xtask"]).args(target);
    run::run(&mut build)?;
    Ok(file)
}

/// Runs the workers and returns their log files.
pub(crate) fn contend(
    options: &Options,
    url: &str,
    worker: &Path,
    dir: &Path,
) -> Result<Vec<PathBuf>> {
    let key = key();
    let files: Vec<_> = (1..=options.workers).map(|n| dir.join(format!("worker-{n}"))).collect();
    let mut workers = Workers(Vec::new());
    for (file, seed) in files.iter().zip(1_u64..) {
        let mut command = Command::new(worker);
        // Spread the seeds, because consecutive ones give similar sequences at first.
        command
            .args([url, &key, &(seed * 0x9E37_79B9).to_string(), &options.seconds.to_string()])
            .arg(file)
            .args(options.limit.map(|limit| limit.to_string()));
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        workers.0.push(command.spawn().map_err(|e| format!("cannot start a worker: {e}"))?);
    }
    workers.begin()?;
    workers.end(Duration::from_secs_f64(options.seconds) + EXIT_TIMEOUT)?;
    Ok(files)
}

/// The running workers, killed on drop.
struct Workers(Vec<Child>);

impl Workers {
    /// Sends the start signal once every worker has reported that it is ready.
    fn begin(&mut self) -> Result {
        for (worker, n) in self.0.iter_mut().zip(1..) {
            let mut line = String::new();
            let read = worker.stdout.take().map(|out| BufReader::new(out).read_line(&mut line));
            if !matches!(read, Some(Ok(1..))) {
                return Err(format!("worker {n} could not start: {}", error_output(worker)));
            }
        }
        for worker in &mut self.0 {
            let sent = worker.stdin.take().map(|mut input| input.write_all(b"go\n"));
            if !matches!(sent, Some(Ok(()))) {
                return Err("a worker exited before the start".to_owned());
            }
        }
        Ok(())
    }

    fn end(&mut self, timeout: Duration) -> Result {
        let end = Instant::now() + timeout;
        for (worker, n) in self.0.iter_mut().zip(1..) {
            loop {
                match worker.try_wait() {
                    Ok(Some(status)) if status.success() => break,
                    Ok(Some(_)) => {
                        return Err(format!("worker {n} failed: {}", error_output(worker)));
                    }
                    Ok(None) if Instant::now() < end => thread::sleep(Duration::from_millis(20)),
                    Ok(None) => return Err(format!("worker {n} did not exit in time")),
                    Err(e) => return Err(format!("cannot wait for worker {n}: {e}")),
                }
            }
        }
        Ok(())
    }
}

/// The stderr of a worker that has exited. Workers tend to fail alike, so only one is reported.
fn error_output(worker: &mut Child) -> String {
    let mut text = String::new();
    if let Some(mut stderr) = worker.stderr.take() {
        // After a read error, the partial text is still useful.
        let _ = stderr.read_to_string(&mut text);
    }
    let text = text.trim();
    if text.is_empty() { "no error message".to_owned() } else { text.to_owned() }
}

impl Drop for Workers {
    fn drop(&mut self) {
        for worker in &mut self.0 {
            let _ = worker.kill();
            let _ = worker.wait();
        }
    }
}
