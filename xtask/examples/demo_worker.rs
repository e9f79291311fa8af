//! A process that contends for the lock in `cargo xtask demo` and logs when it held the lock.
//!
//! It is an example target so that `cargo test` builds it with the dependencies of the tests.

use std::error::Error;
use std::fs::File;
use std::io::{self, Write as _};
use std::process::ExitCode;
use std::thread;
use std::time::{Duration, Instant};

use redismutex::blocking::RedisMutex;

fn main() -> ExitCode {
    let Err(error) = run() else {
        return ExitCode::SUCCESS;
    };
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(error) = cause {
        let more = error.to_string();
        // Skip a source that the message already includes.
        if !text.contains(&more) {
            text = format!("{text}: {more}");
        }
        cause = error.source();
    }
    eprintln!("{text}");
    ExitCode::FAILURE
}

fn run() -> Result<(), Box<dyn Error>> {
    let words: Vec<String> = std::env::args().skip(1).collect();
    let [url, key, seed, seconds, file, limit @ ..] = words.as_slice() else {
        return Err("started by `cargo xtask demo`: URL KEY SEED SECONDS FILE [LIMIT]".into());
    };
    let mutex = RedisMutex::builder(url)
        .block_time(Duration::from_secs(30))
        .expiry(Duration::from_secs(2))
        // With Sentinel, a lock that is free at a failover is unavailable for this long.
        .longest_lease(Duration::from_secs(2))
        .connect()?
        .with_limit(limit.first().map(|limit| limit.parse::<u32>()).transpose()?);
    let file = File::create(file)?;
    // A server that has just started grants no lock at first, which must not use up the run.
    mutex.acquire(key)?.release()?;
    wait_for_start()?;
    let end = Instant::now() + Duration::try_from_secs_f64(seconds.parse()?)?;
    contend(&mutex, key, Rng(seed.parse()?), end, file)
}

/// Waits for the start signal, which comes when all workers are ready.
fn wait_for_start() -> io::Result<()> {
    println!("ready");
    io::stdin().read_line(&mut String::new()).map(drop)
}

/// Repeatedly acquires the lock, works for a few milliseconds, releases it and sleeps.
fn contend(
    mutex: &RedisMutex,
    key: &str,
    mut rng: Rng,
    end: Instant,
    mut file: File,
) -> Result<(), Box<dyn Error>> {
    while Instant::now() < end {
        let waiting = now();
        let guard = mutex.acquire(key)?;
        let acquired = now();
        // Simulate work by waiting, and stop at once if a failover takes the lock away.
        let is_lost = guard.lost_within(rng.between(500, 3_500));
        let fence = guard.fence().map_or("-".to_owned(), |fence| fence.0.to_string());
        let releasing = now();
        match guard.release() {
            Err(error) if !is_lost && !is_transient(&error) => return Err(error.into()),
            _ => {}
        }
        let released = now();
        // Log after the release, to keep the hold short, and unbuffered, to survive a crash.
        writeln!(file, "{waiting} {acquired} {releasing} {released} {fence}")?;
        thread::sleep(rng.between(0, 6_000));
    }
    Ok(())
}

/// Whether a release error is expected in a failover: the lock was lost at the end of the work, or
/// the release continues in the background because no server responds.
fn is_transient(error: &redismutex::Error) -> bool {
    matches!(error, redismutex::Error::Lost { .. } | redismutex::Error::Unavailable { .. })
}

/// CLOCK_MONOTONIC in nanoseconds: the same clock in all the processes of a machine.
fn now() -> u64 {
    let now = rustix::time::clock_gettime(rustix::time::ClockId::Monotonic);
    now.tv_sec as u64 * 1_000_000_000 + now.tv_nsec as u64
}

struct Rng(u64);

impl Rng {
    fn between(&mut self, low: u64, high: u64) -> Duration {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        Duration::from_micros(low + self.0 % (high - low))
    }
}
