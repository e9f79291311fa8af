//! Exactly one run in each period: on one host and on many, even if hosts or the server fail.

#![cfg(all(feature = "blocking", feature = "tokio"))]
#![allow(clippy::unwrap_used, reason = "a test that cannot go on panics")]

mod early_timer;
mod eviction;
mod hosts;
mod leader;
mod repeat;
mod restarts;
mod round_trips;
#[path = "../support/mod.rs"]
mod support;

use redismutex::blocking::{RedisMutex, Turn};
use redismutex::{Error, LastRun, Once, Schedule};
use redismutex_core::protocol::{Command, DuePeriod, LockKeys, Request, Script};
use redismutex_testkit::server::available;
use redismutex_testkit::{LONG_LEASE, PATIENCE, Reply, Server, SimulatedServer, child, eventually};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, SystemTime};
use support::{ms, within};

/// So long that none of these tests sees two periods; a new one begins in 2032.
const AGE: Duration = Duration::from_secs(9 * 365 * 24 * 3600);

fn mutex(server: &Server) -> RedisMutex {
    RedisMutex::builder(server.bare_url())
        .label("here")
        .expiry(LONG_LEASE)
        .block_time(PATIENCE)
        .reply_timeout(PATIENCE)
        .connect()
        .unwrap()
}

fn begun(once: Result<Once<Turn>, Error>) -> Turn {
    match once.unwrap() {
        Once::Run(turn) => turn,
        done => panic!("it had its turn: {done:?}"),
    }
}

fn done(once: Result<Once<Turn>, Error>) -> LastRun {
    match once.unwrap() {
        Once::Done { last, .. } => last,
        Once::Run(turn) => panic!("it runs: {turn:?}"),
    }
}

#[test]
fn second_host_learns_who_had_the_turn_on_every_server() {
    for (flavor, _) in available() {
        let server = Server::builder().flavor(flavor).start();
        let (here, there) = (mutex(&server), mutex(&server).with_label("there"));
        let turn = begun(here.once("k", AGE));
        assert!(turn.guard().is_valid());
        let last = done(there.once("k", AGE));
        assert!(last.is_running && last.ended.is_none(), "{last:?}");
        let due = turn.due();
        turn.finish(0).unwrap();
        let last = done(there.once("k", AGE));
        assert_eq!((last.label.as_deref(), last.exit_code, last.tries), (Some("here"), Some(0), 1));
        assert_eq!((last.due, last.is_running), (due, false));
        assert!(last.due <= last.started && Some(last.started) <= last.ended, "{last:?}");
        assert_eq!(there.inspect("k").unwrap().last_run, Some(last));
        assert!(there.try_acquire("k").unwrap().is_some(), "the lock was not given back");
    }
}

#[tokio::test]
async fn async_api_runs_once_and_tells_the_next_time() {
    let server = Server::start();
    let mutex = redismutex::RedisMutex::builder(server.url())
        .expiry(LONG_LEASE)
        .block_time(PATIENCE)
        .reply_timeout(PATIENCE)
        .connect()
        .await
        .unwrap();
    let here = mutex.clone();
    // As services do: the futures go from thread to thread.
    let run = tokio::spawn(async move {
        let Once::Run(turn) = here.once("k", AGE).await.unwrap() else { panic!("nobody ran") };
        let due = turn.due();
        turn.finish(3).await.map(|()| due)
    });
    let due = run.await.unwrap().unwrap();
    let Once::Done { last, next, .. } = mutex.once("k", AGE).await.unwrap() else {
        panic!("it ran again")
    };
    assert_eq!(last.exit_code, Some(3));
    assert!(last.label.unwrap().contains(&format!(":{} ", std::process::id())));
    assert_eq!(next, due + AGE);
}

#[test]
fn failed_run_gives_its_turn_to_as_many_as_are_allowed() {
    let server = Server::start();
    let mutex = mutex(&server);
    let schedule = Schedule::from(AGE).retries(2);
    for code in [1, 7] {
        begun(mutex.once("k", schedule.clone())).finish(code).unwrap();
        // For those who allow no second try it is over.
        assert_eq!(done(mutex.once("k", AGE)).exit_code, Some(code));
    }
    begun(mutex.once("k", schedule.clone())).finish(1).unwrap();
    assert_eq!(done(mutex.once("k", schedule)).tries, 3);
}

#[test]
fn successful_run_is_not_tried_again() {
    let server = Server::start();
    let mutex = mutex(&server);
    let schedule = Schedule::from(AGE).retries(2);
    begun(mutex.once("k", schedule.clone())).finish(0).unwrap();
    assert_eq!(done(mutex.once("k", schedule)).tries, 1);
}

#[test]
fn turn_that_is_declined_is_for_another_host() {
    for (flavor, _) in available() {
        let server = Server::builder().flavor(flavor).start();
        let (here, there) = (mutex(&server), mutex(&server).with_label("there"));
        let schedule = Schedule::from(AGE).retries(1);
        begun(here.once("k", AGE)).decline().unwrap();
        assert_eq!(here.inspect("k").unwrap().last_run, None);
        begun(here.once("k", schedule.clone())).finish(1).unwrap();
        // Declined after another one's try, it is that other one's turn no more and no less.
        begun(here.once("k", schedule.clone())).decline().unwrap();
        begun(there.once("k", schedule.clone())).finish(1).unwrap();
        let last = done(here.once("k", schedule));
        assert_eq!((last.label.as_deref(), last.tries), (Some("there"), 2));
    }
}

#[test]
fn turn_is_declined_although_its_lock_was_lost() {
    let server = Server::start();
    let mutex = mutex(&server);
    let turn = begun(mutex.once("k", AGE));
    assert!(server.admin().del("k"));
    assert!(matches!(turn.decline(), Err(Error::Lost { .. })));
    begun(mutex.once("k", AGE)).finish(0).unwrap();
}

/// The server returns to the record of before the run, as after a failover to a lagging replica.
#[test]
fn end_of_a_run_restores_its_lost_record() {
    for failures in 0..2 {
        let server = Server::start();
        let (mutex, schedule) = (mutex(&server), Schedule::from(AGE).retries(2));
        (0..failures).for_each(|_| begun(mutex.once("k", schedule.clone())).finish(1).unwrap());
        server.admin().cmd(&["SAVE"]);
        let turn = begun(mutex.once("k", schedule.clone()));
        let running = done(mutex.once("k", AGE));
        server.restart();
        eventually(|| server.admin().exists("k"));
        turn.finish(0).unwrap();
        assert!(server.admin().cmd(&["PTTL", "redismutex:{k}:last"]).int() > Some(0));
        let last = done(mutex.once("k", schedule));
        assert_eq!((last.tries, last.exit_code), (failures + 1, Some(0)));
        assert_eq!((last.started, last.label), (running.started, running.label));
    }
}

#[test]
fn turn_that_is_dropped_counts_as_a_death() {
    let server = Server::start();
    let mutex = mutex(&server);
    drop(begun(mutex.once("k", AGE)));
    assert!(within(LONG_LEASE / 2, || !done(mutex.once("k", AGE)).is_running));
    let turn = begun(mutex.once("k", Schedule::from(AGE).retries(1)));
    turn.finish(0).unwrap();
}

#[test]
fn waiter_is_told_when_the_run_that_it_waits_for_is_done() {
    let server = Server::start();
    let mutex = mutex(&server);
    let schedule = Schedule::from(AGE).retries(1);
    let turn = begun(mutex.once("k", schedule.clone()));
    let waiter = thread::spawn({
        let mutex = mutex.clone();
        move || done(mutex.once("k", schedule))
    });
    let queued = || server.admin().cmd(&["ZCARD", "redismutex:{k}:queue"]).int() == Some(1);
    assert!(within(PATIENCE, queued), "it does not wait for a run that may fail");
    turn.finish(0).unwrap();
    assert_eq!(waiter.join().unwrap().exit_code, Some(0));
}

#[test]
fn waiters_of_one_moment_do_not_wait_for_the_run_to_end() {
    let server = Server::start();
    let mutex = mutex(&server).with_block_time(PATIENCE * 2);
    let held = mutex.acquire("k").unwrap();
    let wish = || {
        let mutex = mutex.clone();
        thread::spawn(move || mutex.once("k", AGE).unwrap())
    };
    let wishes = [wish(), wish(), wish()];
    let queued = || server.admin().cmd(&["ZCARD", "redismutex:{k}:queue"]).int() == Some(3);
    eventually(queued);
    held.release().unwrap();
    // The run goes on for as long as `turns` lives; the others have their answers before.
    let over = || wishes.iter().filter(|wish| wish.is_finished()).count() == 3;
    assert!(within(PATIENCE, over), "they wait for a run that has had the turn");
    let said = wishes.map(|wish| wish.join().unwrap());
    let turns = said.iter().filter(|once| matches!(once, Once::Run(_))).count();
    assert_eq!(turns, 1, "{said:?}");
}

#[test]
fn lock_held_for_other_reasons_is_busy() {
    let server = Server::start();
    let mutex = mutex(&server);
    let _held = mutex.acquire("k").unwrap();
    let error = mutex.with_block_time(ms(50)).once("k", AGE).unwrap_err();
    assert!(matches!(error, Error::BlockTimeExceeded { .. }), "{error}");
}

#[test]
fn run_noted_for_a_later_time_is_not_run_before() {
    let server = Server::start();
    let mutex = mutex(&server);
    // As after the server's clock was set back.
    server.admin().cmd(&[
        "SET",
        "redismutex:{k}:last",
        "99999999999999 99999999999999 0 1 0 1 xthere",
    ]);
    let last = done(mutex.once("k", AGE));
    assert!(last.due > SystemTime::now() && last.label.as_deref() == Some("there"));
}

#[test]
fn server_clock_decides_which_run_is_due() {
    // This server's clock is in 2001; ours is not.
    const NOW_MS: u64 = 1_000_000_000_250;
    let mut server = SimulatedServer::new();
    server.set_time(NOW_MS * 1000);
    let begin = server.load(Script::OnceBegin.source());
    let _ = server.command(&[b"SET", b"k", b"me", b"PX", b"60000"]);
    let ask = |due| {
        let (keys, label) = (Arc::new(LockKeys::of(b"k").unwrap()), "here".into());
        let command = Command::OnceBegin {
            token: "me".into(),
            label,
            due,
            tries: 1,
            retry_delay: Duration::ZERO,
            is_lasting: false,
        };
        let request = Request { keys, command };
        let keys: Vec<_> = request.keys_of(request.script()).map(<[u8]>::to_vec).collect();
        let args: Vec<_> = request.args_of(request.script()).map(|arg| arg.to_bytes()).collect();
        match server.run(begin, &keys, &args) {
            Reply::Array(told) => (told[0].text().unwrap(), told[1].int().unwrap().unsigned_abs()),
            other => panic!("{other:?}"),
        }
    };
    let hosts_own = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap();
    let by_host = DuePeriod::every(ms(500), u64::try_from(hosts_own.as_millis()).unwrap());
    assert_eq!(ask(by_host), ("other".into(), NOW_MS));
    assert_eq!(ask(DuePeriod::every(ms(500), NOW_MS)), ("run".into(), NOW_MS));
    server.set_time((NOW_MS + 500) * 1000);
    assert_eq!(ask(DuePeriod::every(ms(500), NOW_MS)).0, "other");
    assert_eq!(ask(DuePeriod::every(ms(500), NOW_MS + 500)).0, "run");
}

#[test]
fn record_of_the_last_run_ends_by_itself() {
    let server = Server::start();
    begun(mutex(&server).once("k", ms(3_600_000))).finish(0).unwrap();
    let left = ms(server.admin().pttl("redismutex:{k}:last").try_into().unwrap());
    let hours = left.as_secs_f64() / 3600.0;
    assert!((25.0..=26.0).contains(&hours), "{hours} hours");
}

#[test]
fn user_without_scripts_is_told_and_begins_nothing() {
    let server = Server::start();
    let rules = ["on", ">secret", "~*", "&*", "+@all", "-eval", "-evalsha"];
    server.admin().acl_setuser("plain", &rules);
    let url = format!("redis://plain:secret@{}/0", server.address());
    let mutex = RedisMutex::builder(url).build().unwrap();
    let error = mutex.once("k", AGE).unwrap_err();
    assert!(matches!(error, Error::Denied { .. }), "{error}");
    assert!(server.admin().keys_matching("*").is_empty());
}

#[test]
fn several_servers_that_vote_are_refused_with_the_reason() {
    let servers = [Server::start(), Server::start(), Server::start()];
    let builder = RedisMutex::builder(servers[0].url()).node(servers[1].url());
    let mutex = builder.node(servers[2].url()).build().unwrap();
    let error = mutex.once("k", AGE).unwrap_err().to_string();
    assert!(error.contains("one server"), "{error}");
}

#[test]
#[ignore = "runs in a child process"]
fn host() {
    hosts::live();
}

#[test]
fn host_that_dies_has_had_its_turn_unless_others_may_retry() {
    let server = Server::start();
    let process = child::spawn("host", "dies", &[("URL", &server.url())]);
    assert!(process.heard("runs", PATIENCE));
    process.kill9();
    let mutex = mutex(&server);
    assert_eq!(done(mutex.once("k", AGE)).label.as_deref(), Some("dies"));
    // Its lock is free when its lease ends.
    begun(mutex.once("k", Schedule::from(AGE).retries(1))).finish(0).unwrap();
    assert_eq!(done(mutex.once("k", AGE)).label.as_deref(), Some("here"));
}

#[test]
fn every_period_runs_once_under_kill_9_and_restarts() {
    hosts::run_periods(16).assert_once_each();
}

#[test]
#[ignore = "takes two minutes: cargo xtask slow chaos"]
fn two_hundred_periods_run_once_each() {
    hosts::run_periods(200).assert_once_each();
}

#[cfg(feature = "cron")]
#[test]
fn last_time_of_a_calendar_has_its_run() {
    let server = Server::start();
    let over = Schedule::cron("0 0 3 1 1 * 2026").unwrap();
    begun(mutex(&server).once("k", over.clone())).finish(0).unwrap();
    assert_eq!(done(mutex(&server).once("k", over)).exit_code, Some(0));
}

/// The server is silent when the work is done.
#[test]
fn finished_work_outlives_an_interrupted_release() {
    let server = Server::start();
    let (mutex, stop) = (mutex(&server), Arc::new(AtomicBool::new(false)));
    let is_over = stop.clone();
    let outcome = redismutex::blocking::interruptible(
        move || is_over.load(Ordering::Relaxed),
        || {
            mutex.with("k", |_| {
                stop.store(true, Ordering::Relaxed);
                ("done", server.pause())
            })
        },
    );
    assert_eq!(outcome.unwrap().0, "done");
}
