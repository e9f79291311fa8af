//! Network partitions that isolate a primary, with clients on both sides of the cut.

mod network;
mod scenario;
mod servers;

use crate::crowd::{DEFAULT_BLOCK_TIME, Ends, Load, Lock, Way, probe, work};
use crate::plain_lock::Plain;
use network::{Process, Side};
use redismutex::blocking::RedisMutex;
use redismutex_testkit::history::{Event, EventKind, Overlap, check, now_ns, read};
use redismutex_testkit::{PATIENCE, random_key};
use scenario::Scenario;
use servers::{Servers, TAG};
use std::path::Path;
use std::sync::atomic::AtomicBool;
use std::thread::{scope, sleep, spawn};
use std::time::{Duration, Instant};

const TEST: &str = "partitions::primary_is_isolated_with_some_clients";
/// Makes the test's process the clients of one side: `SCENARIO SIDE HISTORY`.
const ROLE: &str = "PARTITION_CLIENTS";
const WAYS: [Way; 2] = [Way::Ours, Way::Plain];

const BEFORE: Duration = Duration::from_secs(5);
const AFTER: Duration = Duration::from_secs(30);
/// The longest hold of each contended lock, in seconds. The long ones need renewals.
const HOLDS: [u64; 6] = [1, 1, 1, 20, 20, 20];
/// How many locks each side holds throughout a safety case. They are taken a second apart, so that
/// the fault meets each part of the longest renewal interval.
const STANDING_LOCKS: usize = 5;
/// How often the probe takes a new key, and a plain lock's waiter asks again.
const PACE: Duration = Duration::from_millis(100);

#[test]
#[ignore = "takes five minutes, and needs root: cargo xtask slow partitions"]
fn primary_is_isolated_with_some_clients() {
    if let Ok(role) = std::env::var(ROLE) {
        let [number, side, history] = role.splitn(3, ' ').collect::<Vec<_>>()[..] else { panic!() };
        return clients(number.parse().unwrap(), side.parse().unwrap(), history.as_ref());
    }
    // All at once would starve a small host, and so lengthen the times in the table.
    let measure_all = |is_row| {
        scope(|scope| {
            let all = Scenario::all().into_iter().enumerate().filter(|(_, it)| it.is_row == is_row);
            let runs: Vec<_> =
                all.map(|(number, _)| scope.spawn(move || measure(number))).collect();
            runs.into_iter().map(|run| run.join().ok()).collect::<Vec<_>>()
        })
    };
    let results = [true, false].map(measure_all).concat();
    println!();
    results.iter().flatten().for_each(|(rows, _)| print!("{rows}"));
    assert!(results.iter().all(|it| matches!(it, Some((_, true)))), "a scenario failed");
}

/// Returns a line for each way to lock, and whether redismutex kept its promise.
fn measure(number: usize) -> (String, bool) {
    let scenario = Scenario::all()[number];
    let (name, history) = (scenario.name(), tempfile::NamedTempFile::new().unwrap());
    let mut servers = Servers::start(scenario);
    let mut sides = Side::BOTH.map(|side| {
        let mut command = servers.network.command(side, std::env::current_exe().unwrap());
        command.env(ROLE, format!("{number} {} {}", side as u8, history.path().display()));
        Process::start(command.args([TEST, "--exact", "--ignored", "--nocapture"]))
    });
    sides.iter_mut().for_each(|side| drop(side.hear("working")));
    sleep(BEFORE);
    let cut_ns = now_ns();
    let healed_ns = servers.partition();
    sleep(AFTER);
    sides.iter_mut().for_each(|side| drop(side.0.stdin.take()));
    let [_, gaps] = sides.each_mut().map(|side| side.hear("gaps "));
    drop(sides);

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
        if scenario.is_row {
            rows += &format!("| {name} | {lock} | {grants} | {overlaps} | {lost} | {gap} s |\n");
        } else {
            rows += &format!("{name}: {grants} grants, {lost} lost, overlaps: {overlaps}\n");
            assert!(lost > 0, "{name}: the isolated holders were not disturbed");
        }
        // None is excused: every client has reached all Sentinels before the cut, and a primary
        // behind one address is cut off from both of its replicas.
        if way == Way::Ours && !report.overlaps.is_empty() {
            eprintln!("{name}: cut at {cut_ns} ns, healed at {healed_ns} ns");
            eprintln!("attempts 1-N are isolated\n{report}");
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
    let scenario = Scenario::all()[number];
    let (topology, lease) = (scenario.topology, scenario.lease());
    let lock = move |way| -> Box<dyn Lock> {
        if way == Way::Ours {
            let builder = RedisMutex::builder(scenario.url());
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
            assert!(begun.elapsed() < PATIENCE * 2, "{}: no free lock", scenario.name());
            sleep(PACE);
        }
    };
    let load = |hold| {
        let longest_hold = Duration::from_secs(hold);
        Load { ways: &WAYS, lease: None, longest_hold, probe_interval: PACE }
    };
    // The first lock ever with `acknowledged_by` begins a pause, which is not the subject here.
    wait_for_a_free_lock();
    if !scenario.is_row {
        // Each side holds its locks for good and waits for those of the other, so that any wrong
        // grant is an overlap. These threads end with the process.
        for holder in [side, 3 - side] {
            for at in 0..STANDING_LOCKS {
                let (key, history) =
                    (key(Way::Ours, &format!("{holder}-{at}")), history.to_owned());
                let (load, never) = (load(1_000_000), AtomicBool::new(false));
                spawn(move || work(lock(Way::Ours), &key, side, &load, &history, &never));
                sleep(Duration::from_secs(1));
            }
        }
    }
    let ways = if scenario.is_row { &WAYS[..] } else { &[Way::Ours] };
    let holds = if scenario.is_row { &HOLDS[..] } else { &[] };
    let is_over = &AtomicBool::new(false);
    let gaps = scope(|scope| {
        let over = Ends(is_over);
        let start = |&way| {
            for (at, &hold) in holds.iter().enumerate() {
                let key = key(way, &at.to_string());
                scope.spawn(move || work(lock(way), &key, side, &load(hold), history, is_over));
            }
            scope.spawn(move || probe(lock(way), || key(way, &random_key()), &load(0), is_over))
        };
        let probes: Vec<_> = ways.iter().map(start).collect();
        println!("working");
        std::io::stdin().read_line(&mut String::new()).unwrap();
        // Otherwise the end of the run would shorten a pause that still lasts.
        wait_for_a_free_lock();
        drop(over);
        let gaps = probes.into_iter().map(|probe| probe.join().unwrap().longest_gap);
        gaps.map(|gap| format!("{:.1}", gap.as_secs_f64())).collect::<Vec<_>>()
    });
    println!("gaps {}", gaps.join(" "));
}
