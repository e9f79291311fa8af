//! Network partitions that isolate a primary, with clients on both sides of the cut.

mod network;
mod servers;

use crate::crowd::{DEFAULT_BLOCK_TIME, DEFAULT_LEASE, Ends, Load, Lock, Way, probe, work};
use crate::plain::Plain;
use network::{Process, Side};
use redismutex::blocking::RedisMutex;
use redismutex_testkit::history::{Event, EventKind, Overlap, check, now_ns, read};
use redismutex_testkit::{PATIENCE, random_key};
use servers::{Servers, TAG, Topology};
use std::path::Path;
use std::sync::atomic::AtomicBool;
use std::thread::{scope, sleep};
use std::time::{Duration, Instant};

const TEST: &str = "partitions::primary_is_isolated_with_some_clients";
/// Makes the test's process the clients of one side: `SCENARIO SIDE HISTORY`.
const ROLE: &str = "PARTITION_CLIENTS";
const WAYS: [Way; 2] = [Way::Ours, Way::Plain];
const TOPOLOGIES: [Topology; 4] =
    [Topology::Sentinel, Topology::SentinelWithReplica, Topology::Cluster, Topology::OneAddress];

const BEFORE: Duration = Duration::from_secs(5);
/// Outlasts the failover and the default pause, so that the majority grants free locks again.
const CUT: Duration = Duration::from_secs(80);
const AFTER: Duration = Duration::from_secs(30);
/// The longest hold of each contended lock, in seconds. The long ones need renewals.
const HOLDS: [u64; 6] = [1, 1, 1, 20, 20, 20];
const RECOMMENDED_LEASE: Duration = Duration::from_secs(15);
/// How often the probe takes a new key, and a plain lock's waiter asks again.
const PACE: Duration = Duration::from_millis(100);

/// The topology of a scenario, and whether it has the recommended settings.
fn scenario(number: usize) -> (Topology, bool) {
    (TOPOLOGIES[number / 2], number % 2 == 1)
}

#[test]
#[ignore = "takes three minutes, and needs root: cargo xtask partitions"]
fn primary_is_isolated_with_some_clients() {
    if let Ok(role) = std::env::var(ROLE) {
        let [number, side, history] = role.splitn(3, ' ').collect::<Vec<_>>()[..] else { panic!() };
        return clients(number.parse().unwrap(), side.parse().unwrap(), history.as_ref());
    }
    let results: Vec<_> = scope(|scope| {
        let start = |number| scope.spawn(move || measure(number));
        let runs: Vec<_> = (0..TOPOLOGIES.len() * 2).map(start).collect();
        runs.into_iter().map(|run| run.join().ok()).collect()
    });
    println!();
    results.iter().flatten().for_each(|(rows, _)| print!("{rows}"));
    assert!(results.iter().all(|it| matches!(it, Some((_, true)))), "a scenario failed");
}

/// Returns a table row for each way to lock, and whether redismutex kept its promise.
fn measure(number: usize) -> (String, bool) {
    let (topology, is_recommended) = scenario(number);
    let settings = if is_recommended { "recommended" } else { "default" };
    let name = format!("{} | {settings}", topology.name());
    let (servers, history) = (Servers::start(topology), tempfile::NamedTempFile::new().unwrap());
    let mut sides = Side::BOTH.map(|side| {
        let mut command = servers.network.command(side, std::env::current_exe().unwrap());
        command.env(ROLE, format!("{number} {} {}", side as u8, history.path().display()));
        Process::start(command.args([TEST, "--exact", "--ignored", "--nocapture"]))
    });
    sides.iter_mut().for_each(|side| drop(side.hear("working")));
    sleep(BEFORE);
    let cut_ns = now_ns();
    servers.partition(CUT);
    sleep(AFTER);
    sides.iter_mut().for_each(|side| drop(side.0.stdin.take()));
    let [_, gaps] = sides.each_mut().map(|side| side.hear("gaps "));

    let (events, mut rows, mut is_sound) = (read(&history).unwrap(), String::new(), true);
    for (way, gap) in WAYS.into_iter().zip(gaps.split(' ')) {
        let is_own = |event: &&Event| event.key.starts_with(&key(way, ""));
        let own: Vec<_> = events.iter().filter(is_own).cloned().collect();
        let (report, lost) = (check(&own), own.iter().filter(|it| it.kind == EventKind::Lost));
        assert!(report.acquisitions > 0 && report.nonsense.is_empty(), "{name}: {report}");
        let mut overlaps = report.overlaps.len().to_string();
        if let Some(longest) = report.overlaps.iter().map(Overlap::length).max() {
            overlaps += &format!(", for up to {:.1} s", longest.as_secs_f64());
        }
        let (lock, grants, lost) = (way.name(), report.acquisitions, lost.count());
        rows += &format!("| {name} | {lock} | {grants} | {overlaps} | {lost} | {gap} s |\n");
        let has_sentinel = matches!(topology, Topology::Sentinel | Topology::SentinelWithReplica);
        if way == Way::Ours && (is_recommended || has_sentinel) && !report.overlaps.is_empty() {
            eprintln!("{name}: cut at {cut_ns} ns; attempts 1-N are isolated\n{report}");
            is_sound = false;
        }
    }
    (rows, is_sound)
}

fn key(way: Way, name: &str) -> String {
    format!("{TAG}:{way:?}:{name}")
}

/// The clients of one side. They work until standard input ends, and then print for how long each
/// way granted no free lock.
fn clients(number: usize, side: usize, history: &Path) {
    let (topology, is_recommended) = scenario(number);
    let lease = if is_recommended { RECOMMENDED_LEASE } else { DEFAULT_LEASE };
    let lock = |way| -> Box<dyn Lock> {
        if way == Way::Ours {
            let builder = RedisMutex::builder(topology.url(is_recommended));
            return Box::new(builder.expiry(lease).build().unwrap());
        }
        let (find, block_time) = (topology.finder(), DEFAULT_BLOCK_TIME);
        Box::new(Plain {
            find,
            lease,
            block_time,
            poll_interval: PACE,
            waits: false,
            connection: None,
        })
    };
    let wait_for_a_free_lock = || {
        let (mut lock, begun) = (lock(Way::Ours), Instant::now());
        while lock.acquire(&key(Way::Ours, &random_key())).is_none() {
            assert!(begun.elapsed() < PATIENCE * 2, "{}: no free lock", topology.name());
            sleep(PACE);
        }
    };
    let load = |hold| {
        let longest_hold = Duration::from_secs(hold);
        Load { ways: &WAYS, lease: None, longest_hold, probe_interval: PACE }
    };
    // The first lock ever with `acknowledged_by` begins a pause, which is not the subject here.
    wait_for_a_free_lock();
    let is_over = &AtomicBool::new(false);
    let gaps = scope(|scope| {
        let over = Ends(is_over);
        let probes = WAYS.map(|way| {
            for (at, hold) in HOLDS.into_iter().enumerate() {
                let key = key(way, &at.to_string());
                scope.spawn(move || work(lock(way), &key, side, &load(hold), history, is_over));
            }
            scope.spawn(move || probe(lock(way), || key(way, &random_key()), &load(0), is_over))
        });
        println!("working");
        std::io::stdin().read_line(&mut String::new()).unwrap();
        // Otherwise the end of the run would shorten a pause that still lasts.
        wait_for_a_free_lock();
        drop(over);
        probes.map(|probe| format!("{:.1}", probe.join().unwrap().longest_gap.as_secs_f64()))
    });
    println!("gaps {}", gaps.join(" "));
}
