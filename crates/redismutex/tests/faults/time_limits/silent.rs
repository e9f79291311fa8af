//! How long a silent server keeps a caller waiting, and what must not wait for it.

use super::{connected, each_row, mutex_at, try_acquire};
use crate::support::{AnyMutex, Bench, Kind, Mutex, ms};
use redismutex::{Error, OnUnavailable, blocking};
use redismutex_testkit::proxy::Direction;
use redismutex_testkit::{LONG_LEASE, Server};
use std::fmt::Debug;
use std::ops::Range;
use std::thread;
use std::time::{Duration, Instant};

const DEFAULT: Duration = ms(3000);
const LONG: &str = "?reply_timeout=60";
/// Far below the third of [`LONG`] after which a connection is doubted.
const PROMPT: Duration = ms(5000);
/// The bounds for a `reply_timeout` of half a second.
const SHORT: Range<Duration> = ms(450)..ms(2700);

#[track_caller]
fn takes<T>(bounds: Range<Duration>, call: impl FnOnce() -> T) -> T {
    let begun = Instant::now();
    let outcome = call();
    let took = begun.elapsed();
    assert!(bounds.contains(&took), "{took:?} is not in {bounds:?}");
    outcome
}

#[track_caller]
fn assert_unavailable(outcome: Result<impl Sized, Error>) {
    let outcome = outcome.map(drop);
    assert!(matches!(outcome, Err(Error::Unavailable { .. })), "{outcome:?}");
}

/// About `timeout`, and less than a request and a repeat that each take all of it.
fn about(timeout: Duration) -> Range<Duration> {
    timeout * 9 / 10..timeout * 19 / 10
}

#[test]
fn call_on_a_silent_server_ends_after_one_reply_timeout() {
    each_row(&["first try", "try", "release"], |kind, &call| {
        let bench = Bench::new(kind);
        let mutex = mutex_at(kind, bench.proxy.address(), "");
        let held = (call != "first try").then(|| mutex.acquire("held").unwrap());
        bench.proxy.blackhole(Direction::Both);
        assert_unavailable(takes(about(DEFAULT), || match call {
            "release" => held.unwrap().release(),
            _ => try_acquire(&mutex, "k").map(drop),
        }));
    });
}

#[test]
fn url_decides_how_long_a_try_waits_for_a_stalled_server() {
    const STALL: Duration = ms(6000);
    let rows = [
        ("?socket_timeout=30", None),
        ("?reply_timeout=30", None),
        ("?reply_timeout=30&socket_timeout=1", None),
        ("?socket_timeout=5", Some(ms(2700)..ms(4900))),
        ("?socket_timeout=30&reply_timeout=3", Some(about(DEFAULT))),
        ("?reply_timeout=0.5", Some(SHORT)),
    ];
    each_row(&rows, |kind, (query, fails_in)| {
        let server = Server::start();
        let mutex = connected(mutex_at(kind, server.address(), query));
        let stall = server.pause();
        match fails_in {
            Some(bounds) => assert_unavailable(takes(bounds.clone(), || try_acquire(&mutex, "k"))),
            None => thread::scope(|scope| {
                let trying = scope.spawn(|| try_acquire(&mutex, "k"));
                thread::sleep(STALL);
                drop(stall);
                trying.join().unwrap().unwrap().release().unwrap();
            }),
        }
    });
}

#[test]
fn reply_timeout_in_code_overrides_the_url() {
    let server = Server::start();
    let _stall = server.pause();
    for query in [LONG, "?socket_timeout=30"] {
        let builder = blocking::RedisMutex::builder(format!("redis://{}{query}", server.address()));
        let mutex = builder.reply_timeout(ms(500)).build().unwrap();
        assert_unavailable(takes(SHORT, || mutex.try_acquire("k")));
    }
}

#[test]
fn bad_reply_timeout_is_refused_by_name() {
    for timeout in [Duration::ZERO, Duration::MAX] {
        let builder = blocking::RedisMutex::builder("redis://127.0.0.1/0");
        assert_names_the_setting(builder.reply_timeout(timeout).build());
    }
    for value in ["0", "-1", "soon", "nan", "1e99"] {
        let url = format!("redis://127.0.0.1/0?reply_timeout={value}");
        assert_names_the_setting(blocking::RedisMutex::builder(url).build());
    }
}

#[track_caller]
fn assert_names_the_setting(built: Result<impl Debug, Error>) {
    let error = built.unwrap_err();
    assert!(matches!(error, Error::Config { .. }), "{error:?}");
    assert!(error.to_string().contains("reply_timeout"), "{error}");
}

#[test]
fn refused_connection_fails_a_try_at_once() {
    each_row(&["first try", "try"], |kind, &call| {
        let server = Server::start();
        let mutex = mutex_at(kind, server.address(), LONG);
        let mutex = if call == "try" { connected(mutex) } else { mutex };
        server.kill9();
        assert_unavailable(takes(Duration::ZERO..PROMPT, || try_acquire(&mutex, "k")));
    });
}

#[test]
fn hung_voter_delays_no_call() {
    each_row(&["before connecting", "later"], |kind, &when| {
        let voters = [(); 3].map(|()| Server::start());
        let [first, second, third] =
            voters.each_ref().map(|it| format!("redis://{}{LONG}", it.address()));
        let builder = redismutex::RedisMutex::builder(first).node(second).node(third);
        let mutex = Mutex::built(kind, builder);
        let mutex = if when == "later" { connected(mutex.patient()) } else { mutex.patient() };
        let _hung = voters[0].pause();
        takes(Duration::ZERO..PROMPT, || try_acquire(&mutex, "k").unwrap().release().unwrap());
    });
}

#[test]
fn computing_without_the_server_waits_about_a_second() {
    each_row(&["first call", "later call"], |kind, &call| {
        let server = Server::start();
        let mutex = mutex_at(kind, server.address(), LONG);
        let mutex = if call == "later call" { connected(mutex) } else { mutex };
        let _stall = server.pause();
        let Mutex { executor, any } = mutex;
        let value = takes(Duration::ZERO..DEFAULT, || match any {
            AnyMutex::Async(mutex) => {
                let mutex = mutex.with_on_unavailable(OnUnavailable::Compute);
                executor.block_on(mutex.get_or_compute("k", LONG_LEASE, async || "value"))
            }
            AnyMutex::Blocking(mutex) => {
                let mutex = mutex.with_on_unavailable(OnUnavailable::Compute);
                mutex.get_or_compute("k", LONG_LEASE, || "value")
            }
        });
        assert_eq!(value.unwrap(), b"value");
    });
}

#[test]
fn loss_is_signalled_at_the_end_of_the_lease() {
    each_row(&[LONG, "?reply_timeout=0.5"], |kind: Kind, query| {
        let server = Server::start();
        let mutex = mutex_at(kind, server.address(), query).expiry(ms(4000));
        let guard = mutex.acquire("k").unwrap();
        let _stall = server.pause();
        let left = guard.remaining();
        assert!(takes(left * 9 / 10..left + ms(2000), || guard.lost_within(LONG_LEASE)));
    });
}
