//! Several hosts compete for each period's run, while some are killed and the server restarts.
//!
//! Each host reports its outcomes. No period may have two runs. A run that a host was told of must
//! have been reported too, unless a host was killed or the server was down at that time.

use super::support::ms;
use redismutex::Once;
use redismutex::blocking::RedisMutex;
use redismutex_testkit::{PATIENCE, Server, child};
use std::collections::{BTreeMap, BTreeSet};
use std::thread;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

const PERIOD: Duration = ms(500);
const HOSTS: usize = 3;

fn millis(time: SystemTime) -> u128 {
    time.duration_since(UNIX_EPOCH).unwrap().as_millis()
}

/// Runs in a child process; does nothing elsewhere.
pub(crate) fn live() {
    let Some(role) = child::role() else { return };
    let url = std::env::var("URL").unwrap();
    let builder = RedisMutex::builder(url).expiry(ms(400)).block_time(ms(2000));
    let mutex = builder.label(&*role).build().unwrap();
    if role == "dies" {
        let _turn = mutex.clone().with_block_time(PATIENCE).once("k", super::AGE).unwrap();
        child::say("runs");
        thread::sleep(ms(600_000));
    }
    loop {
        match mutex.once("k", PERIOD) {
            Ok(Once::Run(turn)) => {
                child::say(&format!("run {}", millis(turn.due())));
                thread::sleep(ms(40));
                drop(turn.finish(0));
            }
            Ok(Once::Done { last, next, .. }) => {
                let (due, next) = (millis(last.due), millis(next));
                child::say(&format!("done {due} {next} {}", last.label.unwrap()));
                thread::sleep(ms(60));
            }
            // The server is away, or the dead host's lease has not ended.
            Err(_) => thread::sleep(ms(20)),
        }
    }
}

/// What was said.
#[derive(Default)]
pub(crate) struct Said {
    periods: usize,
    /// Who ran, by the time at which the run was due.
    runs: BTreeMap<u128, Vec<String>>,
    /// Whose runs others were told of.
    told: BTreeMap<u128, BTreeSet<String>>,
    /// From when until when a host or the server died.
    disturbed: Vec<(u128, u128)>,
}

/// Runs the hosts for this many periods. In every fourth a host is killed and another one started,
/// in every tenth the server is restarted with its data.
pub(crate) fn run_periods(periods: usize) -> Said {
    let server = Server::builder().persist(true).start();
    let url = server.url();
    let start = |number: usize| {
        let name = format!("host-{number}");
        (child::spawn("host", &name, &[("URL", &url)]), name)
    };
    let (mut said, mut started) = (Said { periods, ..Said::default() }, HOSTS);
    let mut hosts: Vec<_> = (0..HOSTS).map(start).collect();
    for period in 0..periods {
        thread::sleep(PERIOD);
        let begun = SystemTime::now();
        if period % 4 == 3 {
            let (process, name) = hosts.remove(0);
            process.kill9();
            said.disturbed.push((millis(begun), millis(SystemTime::now())));
            said.take(&process, &name);
            hosts.push(start(started));
            started += 1;
        }
        if period % 10 == 6 {
            server.restart();
            said.disturbed.push((millis(begun), millis(SystemTime::now())));
        }
    }
    let begun = SystemTime::now();
    hosts.iter().for_each(|(process, _)| process.kill9());
    said.disturbed.push((millis(begun), millis(SystemTime::now())));
    for (process, name) in &hosts {
        said.take(process, name);
    }
    said
}

impl Said {
    fn take(&mut self, process: &child::Process, name: &str) {
        // What it has said is heard to the end.
        let _ = process.wait(PATIENCE);
        for line in process.said() {
            let words: Vec<_> = line.split(' ').collect();
            match &*words {
                ["run", due] => {
                    self.runs.entry(due.parse().unwrap()).or_default().push(name.into());
                }
                ["done", due, next, runner] => {
                    let (due, next): (u128, u128) = (due.parse().unwrap(), next.parse().unwrap());
                    assert_eq!(due + PERIOD.as_millis(), next, "told of another period: {line}");
                    self.told.entry(due).or_default().insert((*runner).to_owned());
                }
                _ => panic!("{name} says {line}"),
            }
        }
    }

    pub(crate) fn assert_once_each(&self) {
        let Self { periods, runs, told, disturbed } = self;
        // A run may begin a little before the disturbance, and be spoken of a little after it
        // began.
        let is_disturbed = |due: u128| {
            let (from, to) = (due, due + 2 * PERIOD.as_millis());
            disturbed.iter().any(|(begun, over)| *begun < to && from <= *over)
        };
        for (due, hosts) in runs {
            assert_eq!(hosts.len(), 1, "the run of {due} was done by {hosts:?}");
        }
        for (due, runners) in told {
            assert_eq!(runners.len(), 1, "the run of {due} is said to be that of {runners:?}");
            let is_done = runs.contains_key(due) || is_disturbed(*due);
            assert!(is_done, "nobody did the run of {due}, said to be that of {runners:?}");
        }
        // A busy machine may sleep through some of them.
        assert!(runs.len() * 3 > *periods, "{} runs in {periods} periods", runs.len());
    }
}
