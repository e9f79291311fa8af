//! Holds one lock with rslock, for the scoreboard. The arguments and the output are those of
//! `python/bench/scoreboard/holder.py`, which does the same for the Python libraries.

use rslock::{Lock, LockManager};
use std::future::Future;
use std::io::{Write as _, stdin, stdout};
use std::process::exit;
use std::time::Duration;
use tokio::runtime::Runtime;

/// The default of rslock.
const RETRY_DELAY: Duration = Duration::from_millis(200);

fn main() {
    let arguments: Vec<String> = std::env::args().skip(2).collect();
    let [urls, key, lease, wait, task] = &arguments[..] else {
        panic!("LIBRARY URL KEY LEASE WAIT TASK")
    };
    let seconds = |text: &str| text.parse().ok().map(Duration::from_secs_f64);
    // rslock has no renewal and no default lease, so report "missing" unless a lease is given.
    let (Some(lease), "hold" | "cancel") = (seconds(lease), &**task) else { say("missing") };
    let mut manager = LockManager::new(urls.split(',').collect());
    let runtime = Runtime::new().expect("a runtime");
    say_more("ready");
    read_line();
    if task == "cancel" {
        let lock = manager.lock(key.as_bytes(), lease);
        let ended = runtime.block_on(async { tokio::time::timeout(RETRY_DELAY, lock).await });
        say_more(if ended.is_ok() { "got" } else { "cancelled" });
        read_line();
        say("over");
    }
    let lock = match seconds(wait) {
        None => take(&runtime, manager.acquire_no_guard(key.as_bytes(), lease)),
        Some(wait) => {
            let tries = 1 + (wait.as_millis() / RETRY_DELAY.as_millis()) as u32;
            manager.set_retry(tries, RETRY_DELAY);
            take(&runtime, manager.lock(key.as_bytes(), lease))
        }
    };
    say_more("got");
    read_line();
    runtime.block_on(manager.unlock(&lock));
    say("released");
}

fn take<E: std::fmt::Debug>(
    runtime: &Runtime,
    lock: impl Future<Output = Result<Lock, E>>,
) -> Lock {
    runtime.block_on(lock).unwrap_or_else(|_| say("busy"))
}

fn read_line() {
    stdin().read_line(&mut String::new()).expect("a line");
}

fn say_more(what: &str) {
    println!("{what}");
    stdout().flush().expect("a reader");
}

fn say(what: &str) -> ! {
    say_more(what);
    exit(0)
}
