//! Measures an uncontended lock in each topology. The tests print ratios and assert no speed.

use crate::builder;
use redismutex::{RedisMutex, blocking};
use redismutex_testkit::proxy::Direction;
use redismutex_testkit::{Cluster, Proxy, Sentinels, Server};
use std::time::{Duration, Instant};
use tokio::runtime::Runtime;

const ROUNDS: usize = 4000;
/// The proxies make each lock far slower.
const PROXIED_ROUNDS: usize = 400;
/// Short enough for no place to be luckier than the others.
const LOCKS_IN_A_ROUND: usize = 5;

/// A place, tried through both APIs.
struct Tried {
    name: &'static str,
    blocking: blocking::RedisMutex,
    asynchronous: RedisMutex,
    times: [Vec<Duration>; 2],
}

impl Tried {
    fn connected(name: &'static str, urls: &[String], runtime: &Runtime) -> Self {
        let later = urls[1..].iter().fold(RedisMutex::builder(&urls[0]), |it, url| it.node(url));
        let asynchronous = runtime.block_on(later.connect()).unwrap();
        let blocking = builder(urls).connect().unwrap();
        Self { name, blocking, asynchronous, times: Default::default() }
    }

    fn take_turn(&mut self, runtime: &Runtime) {
        for _ in 0..LOCKS_IN_A_ROUND {
            let begun = Instant::now();
            self.blocking.acquire("key").unwrap().release().unwrap();
            self.times[0].push(begun.elapsed());
        }
        runtime.block_on(async {
            for _ in 0..LOCKS_IN_A_ROUND {
                let begun = Instant::now();
                self.asynchronous.acquire("key").await.unwrap().release().await.unwrap();
                self.times[1].push(begun.elapsed());
            }
        });
    }

    /// The median of the ratios between this place and `other`, lock by lock. Times drift with the
    /// scheduler, so only neighbours are compared.
    fn ratios_to(&self, other: &Self) -> [f64; 2] {
        [0, 1].map(|api| {
            let pairs = self.times[api].iter().zip(&other.times[api]);
            median(pairs.map(|(own, other)| own.div_duration_f64(*other)))
        })
    }

    fn medians_us(&self) -> [f64; 2] {
        self.times.each_ref().map(|times| median(times.iter().map(|it| it.as_secs_f64() * 1e6)))
    }
}

fn median(values: impl Iterator<Item = f64>) -> f64 {
    let mut values: Vec<_> = values.collect();
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}

/// Lets all places take turns, and prints their times beside that of the first.
fn compare(mut places: Vec<Tried>, runtime: &Runtime, rounds: usize) {
    for _ in 0..rounds {
        places.iter_mut().for_each(|place| place.take_turn(runtime));
    }
    for place in &places {
        let (name, medians, ratios) = (place.name, place.medians_us(), place.ratios_to(&places[0]));
        println!("{name}: {medians:.1?} µs blocking and async, {ratios:.3?} times the first");
    }
}

fn runtime() -> Runtime {
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap()
}

/// The same server each time, with its replicas: by its address, then by Sentinel or cluster.
#[test]
#[ignore = "a measurement: --release"]
fn uncontended_lock_beside_one_server() {
    compare_with_one_server(&Sentinels::start(), &Cluster::start());
}

/// The same without the check for forgotten grants, which one server does not make either: the
/// user may not touch the era records.
#[test]
#[ignore = "a measurement: --release"]
fn uncontended_lock_without_the_failover_check() {
    let (sentinels, cluster) = (Sentinels::start(), Cluster::start());
    for server in [sentinels.primary(), cluster.owner_of_key("key")] {
        server.admin().acl_setuser("default", &["resetkeys", "~*key*"]);
    }
    compare_with_one_server(&sentinels, &cluster);
}

fn compare_with_one_server(sentinels: &Sentinels, cluster: &Cluster) {
    let owner = cluster.owner_of_key("key");
    let places = [
        [("primary", sentinels.primary().url()), ("Sentinel", sentinels.url())],
        [("owner of the slot", owner.url()), ("cluster", cluster.url())],
    ];
    let runtime = runtime();
    let connected = |(name, url)| Tried::connected(name, &[url], &runtime);
    for pair in places {
        compare(pair.map(connected).into(), &runtime, ROUNDS);
    }
}

#[test]
#[ignore = "a measurement: --release"]
fn silent_voter_beside_a_healthy_quorum() {
    let (runtime, servers) = (runtime(), [Server::start(), Server::start(), Server::start()]);
    let proxied = || servers.each_ref().map(|server| Proxy::start(server.address()));
    let (healthy, silenced) = (proxied(), proxied());
    let connected = |name, proxies: &[Proxy; 3]| {
        Tried::connected(name, &proxies.each_ref().map(Proxy::bare_url), &runtime)
    };
    let places = vec![connected("all healthy", &healthy), connected("one silent", &silenced)];
    silenced[0].blackhole(Direction::Both);
    compare(places, &runtime, PROXIED_ROUNDS);
}
