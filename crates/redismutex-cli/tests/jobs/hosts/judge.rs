//! Checks the hosts' logs for periods in which the job ran twice, or not at all.

use crate::support::read;
use std::collections::BTreeMap;
use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// Times are in ms, by the server's clock.
pub(super) struct Notes {
    period: u64,
    disturbed: Vec<Disturbance>,
    /// Who ran, by the time at which the run was due.
    runs: BTreeMap<u64, Vec<String>>,
    asks: Vec<Ask>,
    /// The runs that hosts were told of: since when they were due, and who did them.
    told: Vec<(u64, String)>,
}

/// What befell everybody, or one host alone.
struct Disturbance {
    began: u64,
    over: u64,
    /// What the host's name begins with.
    host: Option<String>,
}

/// One call of the program.
#[derive(Debug)]
#[allow(dead_code, reason = "shown where something is wrong")]
struct Ask {
    began: u64,
    ended: u64,
    exit_code: i32,
    host: String,
}

fn millis(time: SystemTime) -> u64 {
    u64::try_from(time.duration_since(UNIX_EPOCH).unwrap().as_millis()).unwrap()
}

/// `1797631277.949554`, with a comma, or without a fraction.
fn seconds(text: &str) -> u64 {
    let (seconds, fraction) = text.split_once(['.', ',']).unwrap_or((text, "000"));
    seconds.parse::<u64>().unwrap() * 1000 + fraction[..3].parse::<u64>().unwrap()
}

impl Notes {
    pub(super) fn new(period: Duration) -> Self {
        let period = u64::try_from(period.as_millis()).unwrap();
        let (disturbed, runs, asks, told) = Default::default();
        Self { period, disturbed, runs, asks, told }
    }

    /// Everybody was, from `began` until now, or only this host.
    pub(super) fn disturbed(&mut self, began: SystemTime, host: Option<usize>) {
        let (began, over) = (millis(began), millis(SystemTime::now()));
        let host = host.map(|at| format!("host-{at}-"));
        self.disturbed.push(Disturbance { began, over, host });
    }

    /// Takes in what the hosts have written.
    pub(super) fn read(&mut self, dir: &Path) {
        for line in read(&dir.join("runs")).lines() {
            let words: Vec<_> = line.split(' ').collect();
            let [_, due, host, clock] = words[..] else { panic!("{line}") };
            let (due, clock) = (seconds(due), clock.parse::<u64>().unwrap() * 1000);
            assert!(due.abs_diff(clock) > 60_000, "the clock of {host} is right: {line}");
            self.runs.entry(due).or_default().push(host.to_owned());
        }
        for line in read(&dir.join("asks")).lines() {
            let words: Vec<_> = line.split(' ').collect();
            let [_, began, ended, code, host] = words[..] else { panic!("{line}") };
            let (began, ended) = (seconds(began), seconds(ended));
            let exit_code = code.parse().unwrap();
            if exit_code == 79 {
                // Too busy a machine for a lease this short: the command may have ended before it
                // noted anything, or have been left to another host that had no time for it.
                self.disturbed.push(Disturbance { began, over: ended, host: None });
            }
            self.asks.push(Ask { began, ended, exit_code, host: host.to_owned() });
        }
        for file in std::fs::read_dir(dir).unwrap().map(|file| file.unwrap().path()) {
            if !file.file_name().unwrap().to_string_lossy().starts_with("told-") {
                continue;
            }
            // The last line may have been cut off with the power.
            let lines = read(&file);
            let events = lines.lines().filter_map(|line| serde_json::from_str(line).ok());
            for event in events.filter(|event: &serde_json::Value| event["event"] == "had_turn") {
                let last = &event["last_run"];
                let due = last["due_time_ms"].as_u64().unwrap();
                assert_eq!(
                    event["next_time_ms"],
                    due + self.period,
                    "told of another run: {event}"
                );
                self.told.push((due, last["label"].to_string()));
            }
        }
    }

    /// No period has two runs, none is skipped, and no two commands run at one time.
    pub(super) fn judge(&self) {
        for (due, hosts) in &self.runs {
            assert_eq!(hosts.len(), 1, "the run of {due} was done by {hosts:?}");
        }
        for (due, host) in &self.told {
            assert!(self.is_done(*due, due + self.period), "nobody did the run of {due}: {host}");
        }
        for ask in &self.asks {
            assert_ne!(ask.exit_code, 99, "two commands at one time: {ask:?}");
            let is_answered =
                ask.exit_code == 0 || self.is_disturbed(ask.began, ask.ended, Some(&ask.host));
            assert!(is_answered, "no answer from a server that lives: {ask:?}");
            let due = ask.began - ask.began % self.period;
            let is_within = ask.exit_code == 0 && ask.ended < due + self.period;
            assert!(
                !is_within || self.is_done(due, ask.ended),
                "skipped although a host asked: {due}, {ask:?}"
            );
        }
        let (Some(first), Some(last)) = (self.runs.keys().next(), self.runs.keys().last()) else {
            panic!("nothing ran");
        };
        let periods: Vec<u64> = (*first..=*last).step_by(self.period.try_into().unwrap()).collect();
        let calm =
            periods.iter().filter(|due| !self.is_disturbed(**due, **due + self.period, None));
        let (runs, calm, asks) = (self.runs.len(), calm.count(), self.asks.len());
        println!("{runs} runs in {} periods, {calm} of them calm; {asks} asks", periods.len());
        // A busy machine may sleep through some of them.
        assert!(runs * 3 > periods.len());
    }

    /// Whether the run had its turn, as far as can be asked until then. A host that lost its power
    /// or its network may have begun it and not noted it: then the others were told of that.
    fn is_done(&self, due: u64, to: u64) -> bool {
        let was_begun = |(run, host): &(u64, String)| {
            *run == due && self.is_disturbed(due, to, Some(host.trim_matches('"')))
        };
        self.runs.contains_key(&due)
            || self.is_disturbed(due, to, None)
            || self.told.iter().any(was_begun)
    }

    /// Whether a disturbance of all, or of this host, reached into this time, or the lease of what
    /// it killed.
    fn is_disturbed(&self, from: u64, to: u64, host: Option<&str>) -> bool {
        self.disturbed.iter().any(|it| {
            let concerns =
                it.host.as_ref().is_none_or(|name| host.is_some_and(|it| it.starts_with(name)));
            concerns && it.began <= to && from <= it.over + self.period
        })
    }
}
