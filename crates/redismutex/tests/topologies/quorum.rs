//! A quorum of servers: how long callers wait for them, and who gets a free lock.

use crate::contention::{calls_of, scripts_run};
use crate::{builder, ms};
use redismutex::blocking::{Guard, RedisMutex};
use redismutex_testkit::proxy::{Action, Direction, Matcher, Rule};
use redismutex_testkit::{PATIENCE, Proxy, Server, eventually};
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::thread;
use std::time::{Duration, Instant};

pub(crate) fn start(count: usize) -> Vec<Server> {
    (0..count).map(|_| Server::start()).collect()
}

pub(crate) fn urls(servers: &[Server]) -> Vec<String> {
    servers.iter().map(Server::bare_url).collect()
}

/// The median time of an acquire for each mutex. They take turns, so that load slows both alike.
fn medians(mutexes: [&RedisMutex; 2]) -> [Duration; 2] {
    let mut times = [Vec::new(), Vec::new()];
    for number in 0..202 {
        let begun = Instant::now();
        let guard = mutexes[number % 2].acquire(format!("key:{number}")).unwrap();
        times[number % 2].push(begun.elapsed());
        guard.release().unwrap();
    }
    times.map(|mut times| *times.select_nth_unstable(50).1)
}

/// The deciding vote decides: nobody waits for the last one.
#[test]
fn silent_server_costs_an_acquire_next_to_nothing() {
    let servers = start(3);
    let proxy = || servers.iter().map(|it| Proxy::start(it.address())).collect::<Vec<_>>();
    let proxies = [proxy(), proxy()];
    let [whole, mutex] = proxies.each_ref().map(|proxies| {
        crate::impatient(&proxies.iter().map(Proxy::bare_url).collect::<Vec<_>>())
            .connect()
            .unwrap()
    });
    mutex.acquire("key").unwrap().release().unwrap();
    proxies[1][0].blackhole(Direction::Both);
    // While its connection stands, and when that was given up.
    for _ in 0..2 {
        let [healthy, silent] = medians([&whole, &mutex]);
        println!("an acquire takes {healthy:?}, and {silent:?} with one server silent");
        assert!(silent < healthy * 4 + ms(20), "{silent:?} instead of {healthy:?}");
        thread::sleep(ms(1500));
    }
}

/// Nobody is connected yet when they get in line.
#[test]
fn first_callers_of_a_process_hand_the_lock_on_at_once() {
    let servers = start(3);
    let builder = builder(&urls(&servers)).delay(PATIENCE);
    let (mutex, begun) = (builder.build().unwrap(), Instant::now());
    thread::scope(|scope| {
        for _ in 0..6 {
            scope.spawn(|| {
                let guard = mutex.acquire("key").unwrap();
                thread::sleep(ms(1));
                guard.release().unwrap();
            });
        }
    });
    assert!(begun.elapsed() < PATIENCE / 2, "{:?}", begun.elapsed());
}

#[test]
fn waiters_hand_the_lock_on_at_once_after_an_outage() {
    let servers = start(3);
    let mutex = builder(&urls(&servers)).longest_lease(ms(1000)).expiry(ms(1000));
    let mutex = mutex.delay(PATIENCE).build().unwrap();
    servers.iter().for_each(Server::kill9);
    let begun = Instant::now();
    let wait = || {
        // A stall may end so short a lease before its release.
        drop(mutex.acquire("key").unwrap().release());
        begun.elapsed()
    };
    thread::scope(|scope| {
        let waiting: Vec<_> = (0..10).map(|_| scope.spawn(wait)).collect();
        thread::sleep(ms(2000));
        servers.iter().for_each(Server::restart);
        let last = waiting.into_iter().map(|it| it.join().unwrap()).max().unwrap();
        assert!(last < PATIENCE / 2, "{last:?}");
    });
}

/// It could ask before the others have heard of its release.
#[test]
fn process_that_takes_a_lock_again_at_once_leaves_it_to_others() {
    let servers = start(3);
    let urls = urls(&servers);
    let [busy, other] = [(); 2].map(|()| builder(&urls).connect().unwrap());
    let (times, is_over) = (AtomicU32::new(0), AtomicBool::new(false));
    thread::scope(|scope| {
        scope.spawn(|| {
            while !is_over.load(Ordering::Relaxed) {
                let guard = busy.acquire("key").unwrap();
                times.fetch_add(1, Ordering::Relaxed);
                thread::sleep(ms(10));
                guard.release().unwrap();
            }
        });
        for _ in 0..20 {
            other.acquire("key").unwrap().release().unwrap();
        }
        is_over.store(true, Ordering::Relaxed);
    });
    let times = times.into_inner();
    println!("taken {times} times while another process took it 20 times");
    assert!(times < 100, "{times}");
}

/// The next poll would come at the end of its block time.
#[test]
fn waiter_of_a_quorum_hears_of_the_release() {
    let servers = start(3);
    let builder = builder(&urls(&servers)).delay(PATIENCE);
    let mutex = builder.connect().unwrap();
    let releases: [fn(Guard); 2] = [drop, |guard| guard.release().unwrap()];
    for release in releases {
        let held = mutex.acquire("key").unwrap();
        thread::scope(|scope| {
            let waiter = scope.spawn(|| mutex.acquire("key").unwrap().release().unwrap());
            thread::sleep(ms(300));
            assert!(!waiter.is_finished(), "two holders");
            release(held);
            let released = Instant::now();
            waiter.join().unwrap();
            assert!(released.elapsed() < PATIENCE / 2, "{:?}", released.elapsed());
        });
    }
}

/// They asked all at once, split the votes, and gave them back.
#[test]
fn release_makes_one_waiter_of_a_process_ask() {
    const WAITERS: usize = 30;
    let servers = start(3);
    let builder = builder(&urls(&servers)).delay(PATIENCE);
    let mutex = builder.connect().unwrap();
    let admins: Vec<_> = servers.iter().map(Server::admin).collect();
    let scripts = || admins.iter().map(scripts_run).sum::<u64>();
    let held = mutex.acquire("key").unwrap();
    let before = thread::scope(|scope| {
        for _ in 0..WAITERS {
            scope.spawn(|| mutex.acquire("key").unwrap().release().unwrap());
        }
        thread::sleep(ms(500));
        let before = scripts();
        held.release().unwrap();
        before
    });
    // An acquire and a release at each server.
    let each = (scripts() - before) as f64 / WAITERS as f64;
    assert!(each < 9.0, "{each} scripts for each lock");
}

/// Those that split the votes would wake each other without end.
#[test]
fn outvoted_acquire_wakes_no_waiter() {
    let servers = start(3);
    let mutex = builder(&urls(&servers)).connect().unwrap();
    let admins: Vec<_> = servers.iter().map(Server::admin).collect();
    let told = || admins.iter().any(|it| it.info("commandstats", "cmdstat_publish").is_some());
    admins[..2].iter().for_each(|it| drop(it.cmd(&["SET", "key", "somebody else"])));
    assert!(matches!(mutex.try_acquire("key"), Ok(None)));
    eventually(|| !admins[2].exists("key"));
    assert!(!told());
    drop(mutex.acquire("other").unwrap());
    eventually(told);
}

/// Each of them sent the whole script that asks for it.
#[test]
fn holders_ask_a_server_for_its_history_together() {
    const LOCKS: u64 = 100;
    let servers = start(3);
    let mutex = crate::impatient(&urls(&servers)).connect().unwrap();
    // A server that is outvoted before it is connected gets no request, so make the first decide.
    let paused = servers[2].pause();
    let held: Vec<_> =
        (0..LOCKS).map(|number| mutex.acquire(format!("key:{number}")).unwrap()).collect();
    let admin = servers[0].admin();
    // Each renewal calls PTTL, alone or in a batch.
    let [asked, renewed] = ["eval", "pttl"].map(|command| calls_of(&admin, command));
    admin.kill_clients();
    eventually(|| calls_of(&admin, "pttl") >= renewed + LOCKS);
    let asked = calls_of(&admin, "eval") - asked;
    assert!(asked < LOCKS / 5, "{asked} questions");
    // Only now, because the fills of its missing votes call EVAL and PTTL too.
    drop(paused);
    held.into_iter().for_each(|guard| guard.release().unwrap());
}

/// Each attempt to connect to it ended with a connection, and all leases were renewed everywhere.
#[test]
fn server_that_refuses_everybody_costs_the_others_nothing() {
    let servers = start(3);
    let proxy = Proxy::start(servers[2].address());
    let urls = [servers[0].url(), servers[1].url(), proxy.url()];
    let mutex = builder(&urls).connect().unwrap();
    let _held = [(); 50].map(|()| mutex.acquire(redismutex_testkit::random_key()).unwrap());
    let loading = Action::Refuse("LOADING Redis is loading the dataset in memory");
    proxy.rule(Rule::when(Matcher::any()).then(loading));
    proxy.close_all();
    let admin = servers[0].admin();
    // What the end of the connections itself has caused.
    thread::sleep(ms(1000));
    let before = scripts_run(&admin);
    for _ in 0..15 {
        mutex.acquire("key").unwrap().release().unwrap();
        thread::sleep(ms(200));
    }
    let scripts = scripts_run(&admin) - before;
    assert!(scripts < 60, "{scripts} scripts for 15 locks");
}
