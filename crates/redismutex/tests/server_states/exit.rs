//! A program that ends at once keeps the warnings of the library's own threads.

use redismutex_testkit::{PATIENCE, RENEWED_LEASE, Server, child, eventually};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, UNIX_EPOCH};

/// How long an exit waits for the subscriber.
const EXIT_LIMIT: Duration = Duration::from_secs(1);

static IS_WRITING: AtomicBool = AtomicBool::new(false);

/// Subscribes to errors, and takes `delay` to write each one.
fn subscribe_slowly(delay: Duration) {
    let write = move |_: &tracing::Event<'_>| {
        child::say(&format!("at {}", UNIX_EPOCH.elapsed().unwrap().as_micros()));
        child::say("begins");
        IS_WRITING.store(true, Ordering::SeqCst);
        std::thread::sleep(delay);
        child::say("written");
    };
    crate::events::subscribe(|metadata| *metadata.level() == tracing::Level::ERROR, write);
}

#[test]
#[ignore = "a child of the tests below"]
fn program() {
    let Some(ending) = child::role() else { return };
    let delay = if ending == "hangs" { PATIENCE * 2 } else { Duration::from_millis(200) };
    subscribe_slowly(delay);
    let url = std::env::var("SERVER").unwrap();
    let mutex = crate::builder(url).expiry(RENEWED_LEASE / 2).connect().unwrap();
    let _guard = mutex.acquire(&ending).unwrap();
    child::say("holds");
    eventually(|| IS_WRITING.load(Ordering::SeqCst));
    match &*ending {
        "exits" => std::process::exit(0),
        "flushes" => {
            mutex.flush();
            // The exit of another thread runs no destructor of this one.
            std::thread::spawn(|| std::process::exit(0)).join().unwrap();
        }
        _ => {}
    }
}

/// Takes the program's lock away. Returns whether its loss was written, and how long its end took.
fn lose_lock(ending: &str) -> (bool, Duration) {
    let server = Server::start();
    let program = child::spawn("exit::program", ending, &[("SERVER", &server.url())]);
    assert!(program.heard("holds", PATIENCE));
    server.admin().del(ending);
    assert!(program.heard("begins", PATIENCE));
    // The program tells the time itself, because this thread may hear of it after a stall.
    let began = program.said().iter().find_map(|it| it.strip_prefix("at ")?.parse().ok());
    let began = UNIX_EPOCH + Duration::from_micros(began.unwrap());
    assert!(program.wait(PATIENCE).is_some_and(|status| status.success()), "{ending}");
    let took = began.elapsed().unwrap_or_default();
    (program.heard("written", EXIT_LIMIT), took)
}

#[test]
fn loss_is_written_before_the_program_ends() {
    // Only glibc is known to run thread-local destructors in `exit`.
    let endings = ["returns", "flushes"].into_iter();
    for ending in endings.chain(cfg!(target_env = "gnu").then_some("exits")) {
        let (is_written, took) = lose_lock(ending);
        assert!(is_written || took > EXIT_LIMIT * 9 / 10, "{ending}: {took:?}");
    }
}

#[test]
fn subscriber_that_hangs_does_not_prevent_the_end() {
    assert!(!lose_lock("hangs").0);
}
