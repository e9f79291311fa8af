//! A server that refuses, closes or ignores connections gets few new ones, however many callers
//! wait.

use crate::support::{Bench, Guard, Kind, Mutex, Turns, ms, on_both_apis};
use redismutex_testkit::proxy::{Action, Matcher, Rule};
use redismutex_testkit::{Proxy, Server, eventually};
use std::sync::Arc;
use std::thread;
use std::time::Instant;

on_both_apis! {
    server_in_trouble_sees_five_connections_a_second
    replica_sees_five_connections_a_second
    many_mutexes_of_a_process_make_five_connections_a_second
    many_mutexes_of_a_process_come_back
}

const WAITERS: usize = 30;
const WATCHED_SECS: u64 = 3;
/// What is there already ends, and is replaced once.
const FIRST_CONNECTIONS: u64 = 4;

fn requests() -> Matcher {
    Matcher::test(|args| args.first().is_some_and(|name| name.starts_with(b"EVAL")))
}

/// What a server answers to each request, or to the scripts alone.
fn troubles() -> Vec<(&'static str, Rule)> {
    let readonly = Action::Refuse("READONLY You can't write against a read only replica.");
    let loading = Action::Refuse("LOADING Redis is loading the dataset in memory");
    vec![
        ("answers READONLY", Rule::when(requests()).then(readonly)),
        ("answers LOADING", Rule::when(Matcher::any()).then(loading)),
        ("answers LOADING to scripts", Rule::when(requests()).then(loading)),
        ("closes at each request", Rule::when(Matcher::any()).then(Action::CloseBefore)),
        ("closes at each script", Rule::when(requests()).then(Action::CloseBefore)),
        ("resets after each script", Rule::when(requests()).then(Action::ResetAfterForward)),
        ("answers and closes", Rule::when(requests()).then(Action::TruncateReply(usize::MAX))),
        ("cuts replies short", Rule::when(requests()).then(Action::TruncateReply(1))),
    ]
}

/// The connections made in `WATCHED_SECS`, less the five allowed for each second of a stall.
fn watch_connections(proxy: &Proxy) -> u64 {
    let (begun, before) = (Instant::now(), proxy.connections());
    thread::sleep(ms(WATCHED_SECS * 1000));
    let count = proxy.connections() - before;
    count.saturating_sub(begun.elapsed().as_millis() as u64 / 200 - 5 * WATCHED_SECS)
}

fn server_in_trouble_sees_five_connections_a_second(kind: Kind) {
    let watched = thread::scope(|scope| {
        let watch = |(name, rule)| scope.spawn(move || (name, connections(kind, rule)));
        let watching: Vec<_> = troubles().into_iter().map(watch).collect();
        watching.into_iter().map(|it| it.join().unwrap()).collect::<Vec<_>>()
    });
    let most = 5 * WATCHED_SECS + FIRST_CONNECTIONS;
    let too_many: Vec<_> = watched.iter().filter(|(_, count)| *count > most).collect();
    assert!(too_many.is_empty(), "in {WATCHED_SECS} s, of at most {most}: {too_many:?}");
}

/// How many connections a process makes that holds a lock and waits for many.
fn connections(kind: Kind, trouble: Rule) -> u64 {
    let bench = Bench::new(kind);
    let other = bench.direct().acquire("k").unwrap();
    let mutex = bench.mutex();
    let _guard = mutex.acquire("held").unwrap();
    let turns = Arc::new(Turns::default());
    let take_one = |_| turns.clone().take_one(mutex.clone(), "k", ms(0));
    let waiting: Vec<_> = (0..WAITERS).map(take_one).collect();
    bench.queued("k", WAITERS as i64);
    bench.proxy.rule(trouble);
    // The connections that are there have to meet the trouble as well.
    bench.proxy.close_all();
    let count = watch_connections(&bench.proxy);
    bench.proxy.clear_rules();
    other.release().unwrap();
    // Each finds back, and gets its turn.
    waiting.into_iter().for_each(|it| it.join().unwrap());
    turns.assert_one_at_a_time(WAITERS);
    count
}

fn replica_sees_five_connections_a_second(kind: Kind) {
    let primary = Server::start();
    let replica = Server::replica_of(&primary);
    let proxy = Proxy::start(replica.address());
    let mutex = Mutex::new(kind, proxy.url()).block(ms(WATCHED_SECS * 1000));
    let begun = Instant::now();
    let waiting: Vec<_> = (0..WAITERS).map(|_| mutex.acquiring("k")).collect();
    waiting.into_iter().for_each(|it| assert!(it.end().0.is_err()));
    let (count, watched) = (proxy.connections(), begun.elapsed());
    assert!(
        count <= watched.as_millis() as u64 / 200 + FIRST_CONNECTIONS,
        "{count} in {watched:?}"
    );
    // A wait that ends before its connection stands names the connection instead.
    let brief = mutex.block(ms(500));
    let names_the_remedy = |it: String| it.contains("READONLY") && it.contains("primary");
    eventually(|| names_the_remedy(brief.acquire("k").err().unwrap().to_string()));
}

/// Mutexes of one process that hold a lock each, and wait for another.
struct Many {
    bench: Bench,
    guards: Vec<Guard>,
    waiting: Vec<thread::JoinHandle<()>>,
}

impl Many {
    const MUTEXES: usize = 10;

    fn new(kind: Kind) -> Self {
        let bench = Bench::new(kind);
        let mutexes: Vec<_> = (0..Self::MUTEXES).map(|_| bench.mutex()).collect();
        let hold = |(number, mutex): (usize, &Mutex)| mutex.acquire(&format!("held{number}"));
        let guards = mutexes.iter().enumerate().map(|it| hold(it).unwrap()).collect();
        bench.admin.cmd(&["SET", "k", "somebody else", "PX", "60000"]);
        let turns = Arc::new(Turns::default());
        let take_one = |mutex: Mutex| turns.clone().take_one(mutex, "k", ms(0));
        let waiting = mutexes.into_iter().map(take_one).collect();
        bench.queued("k", Self::MUTEXES as i64);
        Self { bench, guards, waiting }
    }
}

fn many_mutexes_of_a_process_make_five_connections_a_second(kind: Kind) {
    let watched = thread::scope(|scope| {
        let watch = |(name, rule)| {
            scope.spawn(move || {
                let Many { bench, guards, waiting } = Many::new(kind);
                bench.proxy.rule(rule);
                bench.proxy.close_all();
                let count = (0..3).map(|_| watch_connections(&bench.proxy)).sum::<u64>();
                bench.proxy.clear_rules();
                bench.admin.del("k");
                drop(guards);
                waiting.into_iter().for_each(|it| it.join().unwrap());
                (name, count)
            })
        };
        let watching: Vec<_> = troubles().into_iter().step_by(2).map(watch).collect();
        watching.into_iter().map(|it| it.join().unwrap()).collect::<Vec<_>>()
    });
    // The first attempt of each of a mutex's two connections is free, however late it comes.
    let most = 5 * 3 * WATCHED_SECS + 2 * Many::MUTEXES as u64;
    assert!(watched.iter().all(|(_, count)| *count <= most), "of at most {most}: {watched:?}");
}

/// `sys::pacing` tests in virtual time that they do not stand in line for their connections.
fn many_mutexes_of_a_process_come_back(kind: Kind) {
    let Many { bench, guards, waiting } = Many::new(kind);
    bench.proxy.cut();
    thread::sleep(ms(3000));
    bench.proxy.heal();
    let channels = || bench.admin.cmd(&["PUBSUB", "CHANNELS", "redismutex:*"]);
    let all_are_back = || channels().parts().len() == Many::MUTEXES;
    eventually(all_are_back);
    bench.admin.del("k");
    drop(guards);
    waiting.into_iter().for_each(|it| it.join().unwrap());
}
