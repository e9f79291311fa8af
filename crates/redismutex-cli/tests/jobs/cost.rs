//! The CPU time and the memory that `run` adds to a command.

#![cfg(target_os = "linux")]

use crate::support::{Bench, output};
use std::process::Command;

/// The time that a processor works for a command, in ms.
fn cost(command: &Command) -> f64 {
    const ROUNDS: u32 = 20;
    let script = format!("for i in $(seq {ROUNDS}); do \"$@\" || exit 1; done; times");
    let mut shell = Command::new("bash");
    shell.args(["-c", &script, "bash"]).arg(command.get_program()).args(command.get_args());
    for (name, value) in command.get_envs() {
        shell.env(name, value.unwrap_or_default());
    }
    let said = output(shell).code(0).stdout;
    // `0m0.123s 0m0.456s` of its children.
    let seconds = said.lines().last().unwrap().split(' ').map(|part| {
        let (minutes, seconds) = part.trim_end_matches('s').split_once('m').unwrap();
        minutes.parse::<f64>().unwrap() * 60.0 + seconds.parse::<f64>().unwrap()
    });
    seconds.sum::<f64>() * 1000.0 / f64::from(ROUNDS)
}

#[test]
fn run_costs_little_more_than_flock() {
    let bench = Bench::new("fast");
    let file = bench.file("flock");
    std::fs::write(&file, "").unwrap();
    let mut flock = Command::new("flock");
    flock.arg(&file).arg("true");
    let (flock, ours) = (cost(&flock), cost(&bench.run(&[], &["true"])));
    // Built without optimization, and with a guardian: 5 ms more when built for use.
    // On a busy host the same work takes nearly twice the CPU time, so `flock` scales the bound.
    assert!(ours < 6.0 * flock + 25.0, "{ours} ms, flock {flock} ms");
}

#[test]
fn guardian_needs_little_memory() {
    let bench = Bench::new("small");
    let script = "cat /proc/$PPID/smaps_rollup";
    let said = output(bench.run(&[], &["sh", "-c", script])).code(0).stdout;
    let private = said.lines().filter(|line| line.starts_with("Private_"));
    let kib = private.map(|line| line.split_whitespace().nth(1).unwrap().parse::<u64>().unwrap());
    let kib: u64 = kib.sum();
    assert!(kib > 0 && kib < 2048, "{said}");
}
