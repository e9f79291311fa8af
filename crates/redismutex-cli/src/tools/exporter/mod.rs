//! `redismutex exporter`: metrics of the locks, for Prometheus.
//!
//! One thread scans the server all the time, so that hand-offs are counted and a server that hangs
//! delays no scrape. Another checks whether locks are granted, which must not wait for a long scan.

mod gauges;
mod grants;
mod http;
mod metrics;
mod runs;

use super::cursor;
use super::locks::{LockFinder, PACED_NOTICE, RECOVERY_NOTICE};
use super::poller::interval_after;
use super::survey::readiness::Readiness;
use crate::args::ExporterArgs;
use crate::exit::{Failure, OTHER, print_error};
use crate::report::pause::Pause;
use crate::server::{inspection_builder, shard};
use crate::signals::pid_one;
use grants::GrantProbe;
use metrics::{Metrics, ScanStatus};
use redismutex::blocking::RedisMutex;
use redismutex_core::sync::{Mutex, lock};
use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::flag::register_conditional_shutdown;
use std::net::TcpListener;
use std::os::unix::ffi::OsStrExt as _;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};

/// Serves until a signal ends the process.
pub(crate) fn run(args: &ExporterArgs) -> Result<u8, Failure> {
    let cannot_listen = |error| Failure::new(OTHER, format!("--listen {}: {error}", args.listen));
    let listener = TcpListener::bind(args.listen).map_err(cannot_listen)?;
    // `build` does not connect, so a server that is down is reported as `up 0`, not as an error.
    let mutex = inspection_builder(&args.server)?.build()?;
    let grants = GrantProbe::new(&args.server, &mutex, args.delay)?;
    // A signal is the only way to end the exporter, so that is a success.
    for signal in [SIGINT, SIGTERM] {
        register_conditional_shutdown(signal, 0, Arc::new(AtomicBool::new(true)))?;
        pid_one::disarm(&[signal]);
    }
    let server = mutex.address();
    let own = listener.local_addr()?;
    print_error(&format!("{server}: metrics are at http://{own}/metrics"));
    let pattern = args.pattern.as_ref().map(|pattern| pattern.as_bytes().to_vec());
    let metrics = Arc::new(Mutex::new(Metrics::default()));
    let shared = metrics.clone();
    let delay = args.delay;
    let scans = move || scan_forever(LockFinder::new(mutex, pattern), delay, &shared);
    super::spawn("scan", scans)?;
    let shared = metrics.clone();
    super::spawn("grants", move || check_forever(grants, delay, &shared))?;
    let Err(error) = http::serve(listener, move || lock(&metrics).text());
    Err(cannot_listen(error))
}

fn scan_forever(mut finder: LockFinder, delay: Duration, metrics: &Mutex<Metrics>) {
    let mut failed_scans = 0_u32;
    let mut is_reported = false;
    let mut is_noticed = false;
    let mut is_url_checked = false;
    loop {
        let began = Instant::now();
        let scanned = probe(&finder.mutex).inspect_err(|_| failed_scans = 0).and_then(|()| {
            if !std::mem::replace(&mut is_url_checked, true) {
                shard::warn(&finder.mutex);
            }
            // Report `up 1` during the scan, unless the last two scans failed: a flapping `up`
            // would keep resetting the timer of an alert.
            let mut metrics = lock(metrics);
            if metrics.status == ScanStatus::Down && failed_scans < 2 {
                metrics.status = ScanStatus::Scanning;
            }
            drop(metrics);
            finder.locks_and_runs().inspect_err(|_| failed_scans = failed_scans.saturating_add(1))
        });
        match scanned {
            Ok(snapshot) => {
                lock(metrics).update(&snapshot, Instant::now());
                failed_scans = 0;
                if std::mem::take(&mut is_reported) {
                    print_error(RECOVERY_NOTICE);
                }
                if snapshot.is_paced && !std::mem::replace(&mut is_noticed, true) {
                    print_error(PACED_NOTICE);
                }
            }
            Err(failure) => {
                lock(metrics).status = ScanStatus::Down;
                if !std::mem::replace(&mut is_reported, true) {
                    let why = failure.message;
                    print_error(&format!("could not list the locks, so redismutex_up is 0: {why}"));
                }
            }
        }
        finder.idle(interval_after(began.elapsed(), delay));
    }
}

fn check_forever(mut grants: GrantProbe, delay: Duration, metrics: &Mutex<Metrics>) {
    loop {
        let began = Instant::now();
        let readiness = grants.check();
        let is_grantable = match readiness {
            Readiness::Yes => Some(true),
            Readiness::No(_) => Some(false),
            Readiness::Unknown => None,
        };
        let pause = match &readiness {
            Readiness::Yes => Some(Pause::ordinary(Duration::ZERO)),
            Readiness::No(obstacle) => obstacle.pause,
            Readiness::Unknown => None,
        };
        let before = {
            let mut metrics = lock(metrics);
            metrics.pause = pause;
            std::mem::replace(&mut metrics.is_grantable, is_grantable)
        };
        match readiness {
            Readiness::No(obstacle) if before != is_grantable => print_error(&obstacle.sentence()),
            Readiness::Yes if before == Some(false) => print_error("locks can be granted again"),
            _ => {}
        }
        std::thread::sleep(interval_after(began.elapsed(), delay));
    }
}

/// Checks that some voter answers. Whether a majority of a quorum does is left to the scan.
fn probe(mutex: &RedisMutex) -> Result<(), Failure> {
    let mut outcome = Ok(());
    for servers in mutex.servers_by_voter()?.iter().filter(|servers| !servers.is_empty()) {
        outcome = servers.iter().try_for_each(cursor::probe);
        if outcome.is_ok() {
            break;
        }
    }
    outcome
}
