//! The manual's CronJob and units, and the faults that a service goes on through.

#![cfg(target_os = "linux")]

use crate::support::{Bench, Logged, becomes_true, call, document, program_at, start};
use redismutex_testkit::Proxy;
use redismutex_testkit::proxy::{Action, Matcher, Rule};
use std::time::Duration;

const MISROUTED: &str = "ERR Script attempted to access a non local key in a cluster node";
const WEEKLY: [&str; 3] = ["once", "--every", "500w"];

/// The arguments of a recipe up to its `--`.
fn arguments(command: &str) -> Vec<&str> {
    let words = command.split([' ', ',']).filter(|word| !word.is_empty());
    words.skip(1).take_while(|word| *word != "--").collect()
}

fn unit(text: &'static str) -> Vec<&'static str> {
    arguments(text.lines().find(|line| line.starts_with("ExecStart=")).unwrap())
}

fn scheduled_recipes(page: &str) -> [Vec<&str>; 2] {
    let cron_job = page.split_once("kind: CronJob").unwrap().1.split_once("command: [").unwrap().1;
    [arguments(cron_job), unit(include_str!("../../../../deploy/report.service"))]
}

fn leader_recipe() -> Vec<&'static str> {
    unit(include_str!("../../../../deploy/leader.service"))
}

/// The server drops its clients, and wants another password.
fn rotate(admin: &redismutex_testkit::Admin, password: &str) {
    admin.config_set("requirepass", password);
    ["normal", "pubsub"]
        .into_iter()
        .for_each(|kind| drop(admin.cmd(&["CLIENT", "KILL", "TYPE", kind])));
}

#[test]
fn recipes_wait_for_a_late_network_and_log_that_once() {
    let page = document("integrations/systemd-and-containers.md");
    let benches = [(); 3].map(|()| Bench::new("late"));
    // A server that seems to have started during the outage would pause.
    std::thread::sleep(Duration::from_secs(3));
    let recipes = scheduled_recipes(&page).into_iter().chain([leader_recipe()]);
    for (recipe, bench) in recipes.zip(benches) {
        let proxy = Proxy::start(bench.server.address());
        let closed = proxy.rule(Rule::when(Matcher::any()).then(Action::CloseBefore));
        let mut job = start(program_at(&proxy.url(), &[&recipe[..], &["-c", "echo ran"]].concat()));
        std::thread::sleep(Duration::from_secs(3));
        closed.remove();
        let output = job.end().code(0).stdout_is("ran\n");
        assert!(output.stderr.matches("waiting for").count() <= 1, "{output:?}");
    }
}

#[test]
fn scheduled_recipes_do_not_wait_for_a_busy_lock_and_need_their_backoff_limit() {
    let page = document("integrations/systemd-and-containers.md");
    for (recipe, busy) in scheduled_recipes(&page).into_iter().zip([0, 75]) {
        let bench = Bench::new("retried");
        let words = [&recipe[..], &["-c", "echo ran; exit 3"]].concat();
        call(&bench.url(), &words).code(3);
        call(&bench.url(), &words).code(busy).stdout_is("");
    }
    assert!(page.contains("      backoffLimit: 0\n"));
}

#[test]
fn retry_of_a_failed_once_fails_too() {
    let bench = Bench::new("inherits");
    let once =
        |key, more: &[&str], job| call(&bench.url(), &[&WEEKLY, more, &[key, "-c", job]].concat());
    once("failed", &[], "exit 3").code(3);
    once("failed", &[], "echo ran").code(3).stdout_is("");
    once("failed", &["--inherit-exit-code"], "echo ran").code(3).stdout_is("");
    once("failed", &["--inherit-exit-code=false"], "echo ran").code(0).stdout_is("");
    once("failed", &["--retry", "1"], "echo ran").code(0).stdout_is("ran\n");
    once("failed", &[], "echo ran").code(0).stdout_is("");

    let mut dying =
        Logged::start(bench.program(&[&WEEKLY[..], &["-v", "dead", "sleep", "600"]].concat()));
    dying.says("acquired");
    once("dead", &[], "echo ran").code(0).stdout_is("");
    dying.process.signal(nix::sys::signal::Signal::SIGKILL);
    dying.end();
    bench.server.admin().del("dead");
    once("dead", &[], "echo ran").code(79).stdout_is("");
    once("failed", &["--inherit-exit-code", "--repeat"], "true").code(2);
}

#[test]
fn recipes_with_a_password_file_outlast_its_rotation() {
    let page = document("integrations/systemd-and-containers.md");
    for recipe in scheduled_recipes(&page) {
        let bench = Bench::new("rotated");
        let (admin, file) = (bench.server.admin(), bench.file("password"));
        std::fs::write(&file, "old").unwrap();
        rotate(&admin, "new");
        let more = ["--password-file", file.to_str().unwrap(), "-c", "echo ran"];
        let mut job = start(bench.program(&[&recipe[..], &more].concat()));
        assert!(becomes_true(|| admin.info("errorstats", "errorstat_WRONGPASS").is_some()));
        std::fs::write(&file, "new").unwrap();
        job.end().code(0).stdout_is("ran\n");
    }
}

#[test]
fn former_leader_outlasts_a_rotation_in_which_the_file_is_missing() {
    let bench = Bench::new("former");
    let (admin, file) = (bench.server.admin(), bench.file("password"));
    std::fs::write(&file, "old").unwrap();
    rotate(&admin, "old");
    let job = format!("echo > {}; exec sleep 600", bench.file("up").display());
    let more = ["--expiry", "3", "--password-file", file.to_str().unwrap(), "-c", &job];
    let mut leader = Logged::start(bench.program(&[&leader_recipe()[..], &more].concat()));
    assert!(becomes_true(|| std::fs::remove_file(bench.file("up")).is_ok()));
    std::fs::remove_file(&file).unwrap();
    rotate(&admin, "new");
    leader.says("lost");
    std::thread::sleep(Duration::from_secs(2));
    std::fs::write(&file, "new").unwrap();
    assert!(becomes_true(|| bench.file("up").exists()));
    leader.terminate();
}

#[test]
fn services_outlast_misrouted_scripts_only_if_those_have_worked() {
    let bench = Bench::new("misrouted");
    let (admin, proxy) = (bench.server.admin(), Proxy::start(bench.server.address()));
    admin.cmd(&["SET", "standby", "other"]);
    let service = |words: &[&str], key| {
        let job = format!("echo > {}", bench.file(key).display());
        Logged::start(program_at(&proxy.url(), &[words, &[key, "-c", &job]].concat()))
    };
    let repeat = ["once", "--repeat", "--every", "1s"];
    let mut services = [service(&["lead"], "standby"), service(&repeat, "job")];
    services[0].says("waiting for");
    assert!(becomes_true(|| bench.file("job").exists()));
    let scripts = Matcher::command("EVALSHA").or(Matcher::command("EVAL"));
    let refusal = proxy.rule(Rule::when(scripts).then(Action::Refuse(MISROUTED)));
    services.iter().for_each(|service| service.says("non local key"));
    assert_eq!(service(&repeat, "new").end().code, 70);
    std::fs::remove_file(bench.file("job")).unwrap();
    refusal.remove();
    admin.del("standby");
    assert_eq!(services[0].end().code, 0);
    assert!(becomes_true(|| bench.file("standby").exists() && bench.file("job").exists()));
    services[1].terminate();
}
