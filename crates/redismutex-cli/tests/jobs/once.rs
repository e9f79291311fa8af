//! `redismutex once`: the same line on every host, and one of them runs it.

#![cfg(target_os = "linux")]

use crate::support::{
    Bench, CommandOutput, Logged, SHORT_LEASE, Terminal, becomes_true, exit_code, output, patience,
    program_at, read, start, until,
};
use redismutex_testkit::proxy::{Action, Matcher, Proxy, Rule};
use std::process::Command;

/// So long that no test sees two periods: 9 years of 365 days.
const AGE: &str = "78840h";

fn once(bench: &Bench, options: &[&str], script: &str) -> Command {
    let words = [&["once", "--every", AGE], options, &[&*bench.key, "-c", script]].concat();
    bench.program(&words)
}

fn events(said: &CommandOutput) -> Vec<serde_json::Value> {
    said.stderr.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

#[test]
fn one_of_many_hosts_runs_the_command() {
    let bench = Bench::new("many");
    let log = bench.file("log");
    let script = format!("echo ran >> {}", log.display());
    let mut hosts: Vec<_> = (0..6).map(|_| start(once(&bench, &[], &script))).collect();
    let said = hosts.iter_mut().map(|host| host.end().code(0).stderr);
    assert_eq!(said.filter(|said| said.contains("this period's run")).count(), 5);
    assert_eq!(read(&log), "ran\n");
}

#[test]
fn who_had_the_turn_is_told_and_shown() {
    let bench = Bench::new("told");
    let script = "echo $REDISMUTEX_DUE_AT; exit 3";
    let due = output(once(&bench, &["--label", "the first"], script)).code(3).stdout;
    let said = output(once(&bench, &["--json"], "exit 4"));
    let events = events(&said);
    said.code(3);
    let told = &events[0];
    assert_eq!((&told["event"], &told["key"]), (&"had_turn".into(), &(*bench.key).into()));
    assert_eq!(told["last_run"]["label"], "the first");
    assert_eq!(
        (&told["last_run"]["exit_code"], &told["last_run"]["tries"]),
        (&3.into(), &1.into())
    );
    let due_ms: u64 = due.trim().parse::<u64>().unwrap() * 1000;
    assert_eq!(told["last_run"]["due_time_ms"], due_ms);
    assert!(told["next_time_ms"].as_u64() > told["last_run"]["due_time_ms"].as_u64());
    output(bench.program(&["inspect", &bench.key])).code(0).stdout_has("exit code 3");
}

#[test]
fn retry_gives_the_turn_of_a_failed_run_to_another() {
    let bench = Bench::new("retry");
    let log = bench.file("log");
    let script = format!("echo ran >> {}; exit 5", log.display());
    output(once(&bench, &["--retry", "1"], &script)).code(5);
    output(once(&bench, &["--retry", "1"], &script)).code(5);
    output(once(&bench, &["--retry", "1"], &script)).code(5);
    assert_eq!(read(&log), "ran\nran\n");
}

#[test]
fn later_host_reports_the_failed_run_without_its_hooks() {
    let bench = Bench::new("inherited");
    let hooks = ["--on-start=echo start", "--on-success=echo success", "--on-failure=echo failure"];
    output(once(&bench, &[], "exit 3")).code(3);
    output(once(&bench, &hooks, "echo ran")).code(3).stdout_is("");
}

#[test]
fn repeat_outlasts_the_failed_run_of_another_host() {
    let bench = Bench::new("outlasts");
    output(once(&bench, &[], "exit 3")).code(3);
    let mut host = Logged::start(once(&bench, &["--repeat"], "true"));
    host.says("already failed");
    std::thread::sleep(std::time::Duration::from_millis(200));
    host.terminate().code(143);
}

/// All cases share one outage.
#[test]
fn outage_is_waited_out_unless_somebody_watches_or_a_limit_ends() {
    let bench = Bench::new("outage");
    let proxy = Proxy::start(bench.server.address());
    let closed = proxy.rule(Rule::when(Matcher::any()).then(Action::CloseBefore));
    let url = proxy.url() + "&after_failover=grant_at_once";
    let words = |options: &[&'static str]| [&["once"], options, &["k", "echo", "ran"]].concat();
    let host = |options: &[&'static str]| Logged::start(program_at(&url, &words(options)));
    let mut unattended = host(&["--every", AGE]);
    unattended.says("waiting for");
    let mut watched = Terminal::call(&url, &words(&["--every", AGE]));
    let limited = [
        host(&["--every", "2s"]),
        host(&["--every", AGE, "-n"]),
        host(&["--every", AGE, "-w", "1"]),
        host(&["--every", AGE, "--wait-for-server", "1"]),
    ];
    watched.ends(69);
    limited.into_iter().for_each(|mut it| _ = it.end().code(69));
    closed.remove();
    unattended.end().code(0).stdout_is("ran\n");
}

#[test]
fn record_outlasts_a_backlog_that_evicts_every_key_with_an_expiry() {
    let bench = Bench::new("evicted");
    let admin = bench.server.admin();
    admin.config_set("maxmemory-policy", "volatile-lru");
    admin.config_set("maxmemory", "8mb");
    output(once(&bench, &[], "echo ran")).code(0).stdout_is("ran\n");
    admin.cmd(&["SETRANGE", "backlog", "16000000", "x"]);
    let has_expiry = |key: &String| admin.pttl(key) > 0;
    until("all is evicted", || !admin.keys_matching("*").iter().any(has_expiry));
    assert!(admin.del("backlog"));
    output(once(&bench, &["-n"], "echo ran")).stdout_is("").stderr_has("already succeeded");
}

#[test]
fn host_that_cannot_begin_leaves_the_turn_to_another() {
    use std::os::unix::fs::PermissionsExt as _;
    let bench = Bench::new("begin");
    let file = bench.file("job");
    std::fs::write(&file, "#!/no/such/interpreter\n").unwrap();
    std::fs::set_permissions(&file, std::fs::Permissions::from_mode(0o755)).unwrap();
    let file = file.to_str().unwrap();
    output(bench.program(&["once", "--every", AGE, &bench.key, "--", file])).code(127);
    output(once(&bench, &[], "exit 9")).code(9);
}

#[test]
fn killed_host_has_had_its_turn_unless_others_may_retry() {
    let bench = Bench::new("killed");
    let flag = bench.file("flag");
    let script = format!("touch {}; exec sleep 600", flag.display());
    let host = start(once(&bench, &["--expiry", SHORT_LEASE], &script));
    assert!(becomes_true(|| flag.exists()), "it does not begin");
    host.signal(nix::sys::signal::Signal::SIGKILL);
    // The code would depend on whether the dead host's lease has ended.
    output(once(&bench, &["--inherit-exit-code=false"], "exit 9")).code(0);
    // The lock is free when the dead host's lease has ended.
    output(once(&bench, &["--retry", "1", "-w", patience()], "exit 9")).code(9);
}

#[test]
fn calendar_runs_once_for_each_of_its_times() {
    let bench = Bench::new("calendar");
    let line = ["once", "--cron", "0 0 1 1 *", &*bench.key, "--", "echo", "ran"];
    output(bench.program(&line)).code(0).stdout_is("ran\n");
    output(bench.program(&line)).code(0).stdout_is("");
}

#[test]
fn period_that_cannot_be_is_refused_by_name() {
    let bench = Bench::new("wrong");
    let tries: [(&[&str], &str); 5] = [
        (&["--cron", "61 * * * *"], "61 * * * *"),
        (&["--cron", "0 0 30 2 *"], "0 0 30 2 *"),
        (&["--every", "1ms"], "1ms"),
        (&["--every", "1h", "--cron", "5 * * * *"], "--cron"),
        (&[], "--every"),
    ];
    for (options, named) in tries {
        let words = [&["once"], options, &[&*bench.key, "--", "true"]].concat();
        output(bench.program(&words)).code(2).stderr_has(named);
    }
    assert!(bench.server.admin().keys_matching("*").is_empty());
}

#[test]
fn repeat_runs_it_in_each_period_on_one_of_the_hosts() {
    let bench = Bench::new("repeat");
    let log = bench.file("log");
    let script = format!("echo $REDISMUTEX_DUE_AT >> {}", log.display());
    let words = ["once", "--repeat", "--every", "1s", &bench.key, "-c", &script];
    let mut hosts = [(); 2].map(|()| start(bench.program(&words)));
    assert!(becomes_true(|| log.exists() && read(&log).lines().count() >= 4));
    for host in &mut hosts {
        host.signal(nix::sys::signal::Signal::SIGTERM);
        // It may have come while the command ran.
        let code = exit_code(host.end().status);
        assert!(matches!(code, Some(0 | 143)), "{code:?}");
    }
    let all = read(&log);
    let periods: std::collections::BTreeSet<_> = all.lines().collect();
    assert_eq!(periods.len(), all.lines().count(), "a period had two runs: {all}");
}

#[test]
fn repeat_keeps_nothing_of_the_runs_before() {
    let bench = Bench::new("leak");
    let log = bench.file("log");
    let script = format!("echo >> {}", log.display());
    let words = ["once", "--repeat", "--every", "250ms", &bench.key, "-c", &script];
    let host = start(bench.program(&words));
    let open = || std::fs::read_dir(format!("/proc/{}/fd", host.pid())).unwrap().count();
    let runs = |count| becomes_true(|| log.exists() && read(&log).lines().count() >= count);
    assert!(runs(2));
    let early = open();
    // A run that is under way has a few of its own, so more runs follow than it could hide.
    assert!(runs(22));
    assert!(becomes_true(|| open() <= early), "{early} descriptors became {}", open());
}

#[test]
fn stall_after_the_job_has_ended_is_no_loss_as_with_run() {
    let bench = Bench::new("stall");
    let [mut run, mut once] = [&["run"][..], &["once", "--every", AGE]].map(|words| {
        let name = words[0];
        let options = ["--expiry", SHORT_LEASE, "--on-failure", "echo failed", name, "-c"];
        let mut command = bench.program(&[words, &options].concat());
        command.arg(format!(": > {name}; while [ -e {name} ]; do sleep 0.02; done"));
        command.current_dir(bench.dir.path());
        start(command)
    });
    let flags = ["run", "once"].map(|name| bench.file(name));
    assert!(becomes_true(|| flags.iter().all(|flag| flag.exists())));
    let stall = bench.server.pause();
    flags.iter().for_each(|flag| std::fs::remove_file(flag).unwrap());
    // The jobs' leases end meanwhile.
    std::thread::sleep(std::time::Duration::from_secs(7));
    drop(stall);
    run.end().code(0).stdout_is("");
    once.end().code(0).stdout_is("");
}
