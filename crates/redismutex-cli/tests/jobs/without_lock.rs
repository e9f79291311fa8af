//! `--on-unavailable run`: the command runs while the server grants no lock.

#![cfg(target_os = "linux")]

use crate::support::{Bench, CommandOutput, call, held, plant_foreign_era, program_at};
use std::time::{Duration, Instant};

const RUN: [&str; 3] = ["run", "--on-unavailable", "run"];
const SHOW: &str = "echo ${REDISMUTEX_FENCE-none} ${REDISMUTEX_VALUE-none} $REDISMUTEX_KEY; exit 3";

fn optional(url: &str, words: &[&str]) -> CommandOutput {
    call(url, &[&RUN, words].concat())
}

#[test]
fn command_runs_without_the_inherited_fence_and_keeps_its_exit_code_and_hooks() {
    let bench = Bench::new("skipped");
    bench.server.kill9();
    let words = [&RUN[..], &["--json", "--on-failure", "echo hook", "key", "-c", SHOW]].concat();
    let mut run = program_at(&bench.server.url(), &words);
    run.env("REDISMUTEX_FENCE", "7").env("REDISMUTEX_VALUE", "outer");
    let output = CommandOutput::from(run.output().unwrap());
    output.code(3).stdout_is("none none key\nhook\n").stderr_has(r#""event":"without_lock""#);
}

#[test]
fn full_or_paused_server_is_not_waited_for() {
    let bench = Bench::new("refusing");
    let (url, admin) = (bench.server.url(), bench.server.admin());
    admin.cmd(&["CONFIG", "SET", "maxmemory", "1"]);
    optional(&url, &["--limit", "2", "key", "-c", SHOW]).code(3).stderr_has("OOM");
    admin.cmd(&["CONFIG", "SET", "maxmemory", "0"]);
    plant_foreign_era(&bench.server, "redismutex:{0}:era");
    optional(&url, &["--also", "other", "key", "-c", SHOW]).code(3).stderr_has("paused for");
}

#[test]
fn contradictions_and_a_wrong_password_are_errors() {
    let bench = Bench::new("refused");
    let url = bench.server.url();
    optional(&url.replace("://", "://nobody:wrong@"), &["key", "true"]).code(70);
    optional(&format!("{url}?acknowledged_by=1"), &["key", "true"]).code(2).stderr_has("remove");
    optional(&url, &["--on-lost", "kill", "key", "true"]).code(2).stderr_has("--on-lost");
    optional(&url, &["--wait-out-pause", "key", "true"]).code(2).stderr_has("--wait-out-pause");
    for start in [&["lead"][..], &["once", "--every", "1h"]] {
        let words = [start, &RUN[1..], &["key", "true"]].concat();
        call(&url, &words).code(2).stderr_has("use `redismutex run`");
    }
}

mod timed {
    use super::*;

    #[test]
    fn silent_server_costs_about_a_second() {
        let bench = Bench::new("silent");
        let _stopped = bench.server.pause();
        let began = Instant::now();
        let output = optional(&bench.server.url(), &["key", "-c", SHOW]);
        output.code(3).stderr_has("running without the lock");
        assert!(began.elapsed() < Duration::from_millis(2900), "{:?}", began.elapsed());
    }

    #[test]
    fn busy_lock_is_busy_and_a_loss_neither_stops_nor_fails_the_command() {
        let bench = Bench::new("lost");
        let url = bench.server.url();
        let guard = held(&bench.server, "key", "holder");
        optional(&url, &["-n", "key", "true"]).code(1);
        guard.release().unwrap();
        let outlives = ["--max-hold", "1s", "key", "-c", "sleep 1.5; echo done"];
        optional(&url, &outlives).code(0).stdout_is("done\n").stderr_has("runs on without it");
    }
}
