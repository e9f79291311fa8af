//! Shared parts of the benchmarks: alternating rounds, baselines, results and their page.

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

/// Puts a process (0: this thread) on one processor. Where the system does not let us, the figures
/// are of whatever it chose.
#[cfg(target_os = "linux")]
pub fn pin(pid: u32, processor: usize) {
    let mut set = CpuSet::new();
    if set.set(processor).is_ok() {
        let _ = sched_setaffinity(Pid::from_raw(pid.cast_signed()), &set);
    }
}

/// Lets a process (0: this thread) run wherever the system likes.
#[cfg(target_os = "linux")]
pub fn pin_anywhere(pid: u32) {
    let mut set = CpuSet::new();
    for processor in 0..CpuSet::count() {
        let _ = set.set(processor);
    }
    let _ = sched_setaffinity(Pid::from_raw(pid.cast_signed()), &set);
}

/// This system does not let us.
#[cfg(not(target_os = "linux"))]
pub fn pin(_pid: u32, _processor: usize) {}

/// It always does.
#[cfg(not(target_os = "linux"))]
pub fn pin_anywhere(_pid: u32) {}
