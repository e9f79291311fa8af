//! Runs the mutants, and tabulates the promises that each one breaks.

use crate::cases::scenes::play_without;
use crate::cases::steps::{STEPS, wrong_steps};
use crate::mutant::{Mutant, MutationSite};
use crate::mutants::copy::SWITCH;
use crate::mutants::mutants;
use crate::plan::{Condition, Plan};
use crate::run::run;
use crate::run::shrink::promise;
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::ops::Range;
use std::process::{Command, Stdio};
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The limit of random runs for a mutant that a fixed case has already detected.
const MOST_RUNS_BESIDE_STEPS: usize = 60;

/// The column for mutants that an assertion detects before they can break a promise.
const PANIC: &str = "panic";

/// The promises that the simulation checks.
const PROMISES: [&str; 17] = [
    "P1", "P2", "P3", "P4", "P5", "P7", "P8", "P9", "P10", "P11", "P12", "P13", "P14", "P15",
    "P16", "P17", "flight",
];

/// The number of runs of a mutant, and how many of them broke each promise.
#[derive(Debug, Default)]
pub struct KillCounts {
    runs: u64,
    by_promise: BTreeMap<String, u64>,
}

impl KillCounts {
    pub fn is_alive(&self) -> bool {
        self.by_promise.is_empty()
    }

    /// Whether the mutant broke `promise`, such as `P1`.
    pub fn broke(&self, promise: &str) -> bool {
        self.by_promise.contains_key(promise)
    }
}

pub fn mutant(name: &str) -> Option<&'static Mutant> {
    mutants().find(|mutant| mutant.name == name)
}

/// Runs `seeds` with a mutant, and stops when `enough` runs have broken a promise. Runs fewer
/// seeds if a fixed case detects the mutant.
pub fn hunt(mutant: &'static Mutant, enough: u64, seeds: Range<u64>) -> KillCounts {
    let wrong = wrong_steps(Some(mutant));
    let most = if wrong.is_empty() { usize::MAX } else { MOST_RUNS_BESIDE_STEPS };
    let mut kills = count_kills(|plan| plan.with(mutant), enough, seeds.take(most));
    if kills.is_alive() {
        for (_, promise) in wrong {
            *kills.by_promise.entry(promise).or_default() += 1;
        }
    }
    kills
}

/// As [`hunt`], but only in runs like those of [`Plan::lean`], and without the fixed cases.
pub fn hunt_in_lean_runs(mutant: &'static Mutant, enough: u64, seeds: Range<u64>) -> KillCounts {
    count_kills(|plan| plan.with(mutant).leaner(), enough, seeds)
}

/// Runs up to `most` seeds without `condition`, until `enough` have broken a promise. If a scene
/// shows the need of the condition, plays that instead.
pub fn do_without(condition: Condition, enough: u64, most: u64) -> KillCounts {
    if let Some(outcome) = play_without(condition) {
        let broken = outcome.verdict.iter().map(|verdict| (promise(verdict).to_owned(), 1));
        return KillCounts { runs: 1, by_promise: broken.collect() };
    }
    count_kills(|plan| plan.without(condition), enough, 0..most)
}

fn count_kills(
    mutate: impl Fn(Plan) -> Plan,
    enough: u64,
    mut seeds: impl Iterator<Item = u64>,
) -> KillCounts {
    let mut kills = KillCounts::default();
    while kills.by_promise.values().sum::<u64>() < enough
        && let Some(seed) = seeds.next()
    {
        let outcome = run(&mutate(Plan::of(seed)));
        kills.runs += 1;
        if let Some(verdict) = outcome.verdict {
            *kills.by_promise.entry(promise(&verdict).to_owned()).or_default() += 1;
        }
    }
    kills
}

/// Serializes `kills` for the parent process: the number of runs, then each promise and its count.
pub fn written(kills: &KillCounts) -> String {
    let promises = kills.by_promise.iter().map(|(promise, count)| format!(" {promise} {count}"));
    format!("{}{}", kills.runs, promises.collect::<String>())
}

fn read(line: &str) -> Option<KillCounts> {
    let mut words = line.split_whitespace();
    let runs = words.next()?.parse().ok()?;
    let words: Vec<_> = words.collect();
    let count = |&[promise, kills]: &[&str; 2]| Some((promise.to_owned(), kills.parse().ok()?));
    Some(KillCounts {
        runs,
        by_promise: words.as_chunks().0.iter().map(count).collect::<Option<_>>()?,
    })
}

/// Runs each mutant in its own process, with the seeds from `first` on. Returns a Markdown table
/// and the number of gaps, which are mutants that survive and promises that no mutant breaks.
///
/// # Panics
/// If this program cannot start a copy of itself.
pub fn matrix(first: u64, threads: usize) -> (String, usize) {
    let program = std::env::current_exe().expect("this program has a path");
    let (next, all) = (AtomicUsize::new(0), Mutex::new(BTreeMap::new()));
    let work = || {
        loop {
            let number = next.fetch_add(1, Ordering::Relaxed);
            let Some(mutant) = mutants().nth(number) else { return };
            let mut hunting = Command::new(&program);
            hunting.args(["--mutant", mutant.name, "--from", &first.to_string()]);
            hunting.env(SWITCH, number.to_string());
            let output = hunting.stderr(Stdio::null()).output().expect("this program starts");
            let text = String::from_utf8_lossy_owned(output.stdout);
            // Output that does not parse means that the run panicked, which also detects the
            // mutant.
            let kills = read(&text)
                .unwrap_or_else(|| KillCounts { runs: 1, by_promise: [(PANIC.into(), 1)].into() });
            eprintln!("{}: {}", mutant.name, written(&kills));
            all.lock().expect("the mutex is not poisoned").insert(number, kills);
        }
    };
    std::thread::scope(|scope| (0..threads).for_each(|_| drop(scope.spawn(work))));
    table(&all.into_inner().expect("the mutex is not poisoned"))
}

fn table(all: &BTreeMap<usize, KillCounts>) -> (String, usize) {
    let columns = PROMISES.into_iter().chain([STEPS, PANIC]);
    let names: Vec<_> = columns.clone().collect();
    let mut text = format!("| mutant | where | runs | {} |\n|---|---|---|", names.join(" | "));
    text += &"---|".repeat(names.len());
    text += "\n";
    let all: Vec<_> =
        mutants().enumerate().filter_map(|(it, mutant)| Some((mutant, all.get(&it)?))).collect();
    for (mutant, kills) in &all {
        let place = match mutant.place {
            MutationSite::Script(edit) | MutationSite::Source(edit) => edit.file,
            MutationSite::World(_) => "world",
        };
        let _ = write!(text, "| {} | {place} | {} |", mutant.name, kills.runs);
        for promise in columns.clone() {
            let count = kills.by_promise.get(promise).map(u64::to_string).unwrap_or_default();
            let _ = write!(text, " {count} |");
        }
        text += "\n";
    }
    let alive: Vec<_> = all.iter().filter(|(_, kills)| kills.is_alive()).collect();
    let unbroken = PROMISES.iter().filter(|it| !all.iter().any(|(_, kills)| kills.broke(it)));
    let unbroken: Vec<_> = unbroken.copied().collect();
    for (mutant, _) in &alive {
        let _ = writeln!(text, "\nSurvived: {}.", mutant.name);
    }
    if !unbroken.is_empty() {
        let _ = writeln!(text, "\nBroken by no mutant: {}.", unbroken.join(", "));
    }
    (text, alive.len() + unbroken.len())
}
