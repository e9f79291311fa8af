//! Shared parts of the benchmarks: alternating rounds, baselines, results and their page.

#![allow(missing_docs, reason = "not published: an item has a comment only if its name needs one")]

pub mod floor;
pub mod page;
pub mod results;
pub mod rounds;
pub mod worker;

#[cfg(target_os = "linux")]
use nix::{
    sched::{CpuSet, sched_setaffinity},
    unistd::Pid,
};

/// Pins a process (0: this thread) to one CPU. If that is not permitted, the scheduler chooses.
#[cfg(target_os = "linux")]
pub fn pin(pid: u32, processor: usize) {
    let mut set = CpuSet::new();
    if set.set(processor).is_ok() {
        let _ = sched_setaffinity(Pid::from_raw(pid.cast_signed()), &set);
    }
}

/// Unpins a process (0: this thread).
#[cfg(target_os = "linux")]
pub fn pin_anywhere(pid: u32) {
    let mut set = CpuSet::new();
    for processor in 0..CpuSet::count() {
        let _ = set.set(processor);
    }
    let _ = sched_setaffinity(Pid::from_raw(pid.cast_signed()), &set);
}

/// Does nothing: pinning needs Linux.
#[cfg(not(target_os = "linux"))]
pub fn pin(_pid: u32, _processor: usize) {}

/// Does nothing: pinning needs Linux.
#[cfg(not(target_os = "linux"))]
pub fn pin_anywhere(_pid: u32) {}
