//! `--on-unavailable run`: the command runs while the server grants no lock.

#![cfg(target_os = "linux")]

use crate::support::{
    Bench, CommandOutput, binary, call, held, output, plant_foreign_era, program_at,
};
use redismutex_testkit::Server;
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
fn hooks_of_a_nested_run_without_its_lock_get_no_fence_or_token() {
    let (outer, inner) = (Bench::new("outer"), Bench::new("inner"));
    inner.server.kill9();
    let hook = "echo ${REDISMUTEX_FENCE-none} ${REDISMUTEX_FENCES-none} ${REDISMUTEX_VALUE-none}";
    let url = format!("REDISMUTEX_URL={}", inner.server.url());
    for (end, command, code) in [("--on-success", "true", 0), ("--on-failure", "false", 1)] {
        let program = ["env", &url, binary().to_str().unwrap()];
        let nested = [&program[..], &RUN, &[end, hook, "inner", command]].concat();
        output(outer.run(&[], &nested)).code(code).stdout_is("none none none\n");
    }
}

#[test]
fn full_or_paused_server_is_not_waited_for() {
    let bench = Bench::new("refusing");
    let (url, admin) = (bench.server.url(), bench.server.admin());
    admin.cmd(&["CONFIG", "SET", "maxmemory", "1"]);
    optional(&url, &["--limit", "2", "key", "-c", SHOW]).code(3).stderr_has("OOM");
    admin.cmd(&["CONFIG", "SET", "maxmemory", "0"]);
    plant_foreign_era(&bench.server, "redismutex:{0}:era");
    admin.cmd(&["SAVE"]);
    bench.server.restart();
    optional(&url, &["--also", "other", "key", "-c", SHOW]).code(3).stderr_has("paused for");
}

#[test]
fn contradictions_and_a_wrong_password_are_errors() {
    let bench = Bench::new("refused");
    let url = bench.server.url();
    optional(&url.replace("://", "://nobody:wrong@"), &["key", "true"]).code(70);
    optional(&format!("{url}&acknowledged_by=1"), &["key", "true"]).code(2).stderr_has("remove");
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
        let output = optional(&bench.server.bare_url(), &["key", "-c", SHOW]);
        output.code(3).stderr_has("running without the lock");
        assert!(began.elapsed() < Duration::from_millis(2900), "{:?}", began.elapsed());
    }

    #[test]
    fn full_server_does_not_let_a_waiter_past_a_holder() {
        let bench = Bench::new("full");
        let _guard = held(&bench.server, "key", "holder");
        bench.server.admin().config_set("maxmemory", "1");
        optional(&bench.server.url(), &["-w", "0.5", "key", "-c", SHOW]).code(1).stdout_is("");
    }

    #[test]
    fn voter_that_is_down_does_not_hide_a_wrong_password() {
        let voters = [(); 3].map(|()| Server::builder().login("app", "new").start());
        voters[0].kill9();
        let urls = voters.each_ref().map(|it| it.url().replace(":new@", ":old@")).join(" ");
        optional(&urls, &["key", "-c", SHOW]).stdout_is("").stderr_has("WRONGPASS").code(70);
    }

    #[test]
    fn busy_lock_is_busy_and_a_loss_neither_stops_nor_fails_the_command() {
        let bench = Bench::new("lost");
        let url = bench.server.url();
        let guard = held(&bench.server, "key", "holder");
        optional(&url, &["-n", "key", "true"]).code(1);
        guard.release().unwrap();
        let outlives = ["--max-hold", "1s", "key", "-c", "sleep 1.5; echo done"];
        optional(&url, &outlives)
            .code(0)
            .stdout_is("done\n")
            .stderr_has("keeps running without it");
    }
}
