//! A job is stopped before its lock passes on, even behind sudo or without /proc. Each row of the
//! table is one such host or job, tried with each way to hold a lock and each way to end a job.
//!
//! The rows that need root run in private mount and PID namespaces, and change nothing on the host.

#![cfg(target_os = "linux")]
#![allow(clippy::unwrap_used, reason = "a helper that cannot do its work fails the test")]

mod pid_one;
mod process_tree;
mod scene;
#[path = "../support/mod.rs"]
mod support;

use nix::sys::signal::Signal;
use redismutex_testkit::proxy::Direction;
use redismutex_testkit::{Server, eventually, is_installed};
use scene::{Host, PLAIN, Scene};
use std::thread;
use std::time::Duration;

/// Long enough for a lock to be released, or a command to be started again, by mistake.
const WHILE: Duration = Duration::from_secs(3);

/// The outcome of redismutex's attempt to stop the job of a row.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Outcome {
    /// The job has its signal before the next grant.
    Stopped,
    /// The job refuses every signal, and a message names it.
    Named,
    /// The job ignores TERM, which is said at the start. KILL ends it.
    Killed,
    /// As `Stopped`, but `hold` cannot see the script's steps, and says so at the start.
    Unseen,
    /// As `Stopped`, through `ps`. `hold` needs `--pid`, and cannot tell the script the reason.
    Listed,
    /// As `Stopped`, but `hold` cannot see the children of a step, and names that step.
    Hidden,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Ending {
    /// The server falls silent.
    Loss,
    /// The same with `--on-lost kill`.
    Kill,
    Term,
    GuardianKilled,
}

const CASES: [(&str, Ending); 9] = [
    ("run", Ending::Loss),
    ("run", Ending::Kill),
    ("run", Ending::Term),
    ("run", Ending::GuardianKilled),
    ("lead", Ending::Loss),
    ("lead", Ending::Kill),
    ("lead", Ending::Term),
    ("hold", Ending::Loss),
    ("hold", Ending::Term),
];

/// Linux cuts this name at 15 bytes, inside a character.
const CUT_NAME: Host =
    Host {
        name: "резервная_копия.sh", setup: r"export BYTES=$(printf '\377')", ..PLAIN
    };
const SUDO: Host = Host { as_root: Some("sudoers"), launcher: "sudo -n", ..PLAIN };
const NO_PROC: Host = Host { as_root: Some("mount -t tmpfs none /proc"), ..PLAIN };
/// What macOS offers: `ps`, but no /proc, subreaper, pidfd or signalfd.
const POSIX: Host = Host { as_root: Some("posix_only && only_ps"), ..PLAIN };
const POSIX_TERMINAL: Host = Host { has_terminal: true, ..POSIX };
const STEP_WITH_GROUP: &str = r#"sh -c 'timeout 600 "$0"; true'"#;

macro_rules! table {
    ($($name:ident: $outcome:ident, $host:expr;)*) => {
        $(#[test] fn $name() { row($host, Outcome::$outcome, &CASES); })*
    };
}

table! {
    plain_job: Stopped, PLAIN;
    name_that_is_cut_inside_a_character: Stopped, CUT_NAME;
    job_with_a_process_group_of_its_own: Stopped, Host { launcher: "timeout 600", ..PLAIN };
    caller_that_ignores_term: Killed, Host { setup: "trap '' INT TERM USR1", ..PLAIN };
    set_gid_job_under_hidepid: Hidden, Host {
        as_root: Some("hide 2; install -m 2755 -g 1 /bin/sh private/sh"),
        launcher: "private/sh -p",
        ..PLAIN
    };
    job_with_file_capabilities_under_hidepid: Stopped, Host {
        as_root: Some("hide 1; install /bin/sh private/sh; setcap cap_net_raw+p private/sh"),
        launcher: "private/sh",
        ..PLAIN
    };
    job_behind_sudo: Named, SUDO;
    proc_of_another_pid_namespace: Unseen, Host { as_root: Some("mount --bind outer /proc"), ..PLAIN };
    no_proc: Unseen, NO_PROC;
    step_with_a_process_group_of_its_own_without_proc: Unseen, Host {
        launcher: STEP_WITH_GROUP,
        ..NO_PROC
    };
    ps_in_a_terminal: Listed, Host { as_root: Some("only_ps"), ..POSIX_TERMINAL };
    posix_in_a_terminal: Listed, POSIX_TERMINAL;
    posix_step_with_a_process_group_of_its_own: Listed, Host { launcher: STEP_WITH_GROUP, ..POSIX };
    standard_error_that_only_root_can_open: Stopped, Host { as_root: Some("chmod 600 log"), ..PLAIN };
}

/// Such a job looks like a daemon once `sudo` has exited. `hold` cannot find it, as its help says.
#[test]
fn job_behind_sudo_in_a_session_of_its_own_under_hidepid() {
    let host = Host { as_root: Some("sudoers; hide 2"), launcher: "sudo -n setsid -w", ..PLAIN };
    let cases: Vec<_> = CASES.into_iter().filter(|(form, _)| *form != "hold").collect();
    row(host, Outcome::Named, &cases);
}

fn row(host: Host, outcome: Outcome, cases: &[(&str, Ending)]) {
    if !can_run(host) {
        return;
    }
    let server = &Server::start();
    let failed: Vec<_> = thread::scope(|scope| {
        let start = |(form, ending)| scope.spawn(move || case(server, host, outcome, form, ending));
        let threads: Vec<_> = cases.iter().map(|case| (*case, start(*case))).collect();
        threads.into_iter().filter_map(|(case, it)| it.join().is_err().then_some(case)).collect()
    });
    assert_eq!(failed, [], "see above");
}

fn can_run(host: Host) -> bool {
    host.as_root.is_none()
        || scene::is_root() && ["sudo", "setcap", "ps"].into_iter().all(is_installed)
}

fn case(server: &Server, host: Host, outcome: Outcome, form: &str, ending: Ending) {
    // A lease of 20 s has the longest margin, one second.
    let on_lost = if ending == Ending::Kill { "kill" } else { "term" };
    let line = match (form, outcome) {
        ("hold", Outcome::Unseen | Outcome::Listed) => "hold --expiry 20 --pid $$".to_owned(),
        ("hold", _) => "hold --expiry 20".to_owned(),
        _ => format!("{form} --expiry 20 --kill-after 1 --on-lost {on_lost}"),
    };
    let scene = Scene::start(server, host, &line);
    let (step, next) = (scene.step(), scene.wait_for_the_lock());
    if (form, outcome) == ("hold", Outcome::Unseen) {
        return scene.says("without a /proc");
    }
    if form == "hold" {
        // A step that /proc hides is recognised only by polling.
        thread::sleep(WHILE);
    }
    match ending {
        Ending::Loss | Ending::Kill => scene.proxy.blackhole(Direction::Both),
        Ending::Term => scene.caller().signal(Signal::SIGTERM),
        Ending::GuardianKilled => scene.guardian().signal(Signal::SIGKILL),
    }
    let is_loss = matches!(ending, Ending::Loss | Ending::Kill);
    // TERM ends only the shell of `hold`, and a TERM that is ignored ends nothing.
    let is_left_to_run = ending == Ending::Term && (form == "hold" || outcome == Outcome::Killed);
    if outcome == Outcome::Named && !is_left_to_run {
        // Under `hidepid`, only the step's parent can be found.
        let is_hidden = host.as_root.is_some_and(|it| it.contains("hide"));
        let name = if is_hidden { String::new() } else { format!("{} (sleep)", step.inner_pid()) };
        scene.says(&format!("could not be sent to process {name}"));
        scene.says("sudo redismutex run");
    }
    if !is_loss && (is_left_to_run || outcome == Outcome::Named) {
        thread::sleep(WHILE);
        assert!(!next.is_finished(), "the lock was released: {}", scene.log());
        assert!(!step.has_its_signal());
        scene.end_job();
    }
    let had_its_signal = next.join().unwrap();
    match outcome {
        Outcome::Named if is_loss => {
            let log = scene.log();
            let is_true = !log.contains("was sent SIGTERM") && !log.contains("was killed");
            // `sudo` is the command, and accepts the signal before its orphan is found.
            assert!(is_true || host.launcher.contains("setsid"), "{log}");
        }
        Outcome::Hidden if is_loss && form == "hold" => {
            scene.says("its children might keep running");
        }
        Outcome::Killed if ending == Ending::Loss => {
            scene.says("SIGTERM is ignored here");
            eventually(|| step.has_its_signal());
        }
        _ => assert!(had_its_signal, "the job works on: {}", scene.log()),
    }
    if outcome == Outcome::Listed {
        assert!(!scene.log().contains("/proc"), "{}", scene.log());
    }
    if is_loss && (form, outcome) != ("hold", Outcome::Listed) {
        scene.says("the lock was lost");
    }
    if is_loss && form == "lead" {
        scene.proxy.heal();
        if outcome == Outcome::Named {
            scene.says("SIGKILL could not be sent");
            thread::sleep(WHILE);
            assert_eq!(scene.starts(), 1, "a second copy runs beside the first");
            scene.end_job();
        }
        eventually(|| scene.starts() == 2);
    }
}

#[test]
fn lock_is_not_kept_past_max_hold_for_a_job_behind_sudo() {
    if !can_run(SUDO) {
        return;
    }
    let server = Server::start();
    let mut scene = Scene::start(&server, SUDO, "run --max-hold 10 --kill-after 1 --json");
    let (step, next) = (scene.step(), scene.wait_for_the_lock());
    scene.says("a job that sudo runs as another user");
    scene.caller().signal(Signal::SIGTERM);
    assert!(!next.join().unwrap(), "the job was to run on");
    assert_eq!(scene.exit_code(), Some(79));
    let log = scene.log();
    let (_, after_loss) = log.split_once(r#""reason":"max_hold""#).expect(&log);
    assert!(after_loss.contains(&format!(r#""pid":{}"#, step.inner_pid())), "{log}");
}

#[test]
fn ps_that_is_slower_than_the_margin_does_not_delay_the_signal() {
    let host = Host { as_root: Some("posix_only && only_ps 'sleep 1.3'"), ..POSIX_TERMINAL };
    row(host, Outcome::Stopped, &[("run", Ending::Loss)]);
}

/// The listing with which `run` has tried `ps` is older than the command, so it cannot stand in.
#[test]
fn slow_ps_is_awaited_if_the_guardian_is_killed_at_the_start() {
    let host = Host { as_root: Some("posix_only && only_ps 'sleep 0.3'"), ..POSIX_TERMINAL };
    row(host, Outcome::Listed, &[("run", Ending::GuardianKilled)]);
}

/// On one CPU and with `SCHED_BATCH`, the command runs before the guardian can report its PID.
#[test]
fn posix_command_is_found_if_the_guardian_is_killed_before_it_reports_the_start() {
    let setup = r#"cpu=$(taskset -pc $$ | sed 's/.*: //; s/[,-].*//')
        taskset -pc $cpu $$; chrt --batch -p 0 $$
        ( (trap 'echo neighbour >&2' TERM; sleep 200) & )"#;
    let launcher = r#"sh -c 'kill -STOP $PPID; "$0"; true'"#;
    if !can_run(POSIX) {
        return;
    }
    let server = Server::start();
    for host in [POSIX, POSIX_TERMINAL] {
        let mut scene = Scene::start(&server, Host { setup, launcher, ..host }, "run");
        let next = scene.wait_for_the_lock();
        scene.guardian().signal(Signal::SIGKILL);
        assert!(next.join().unwrap(), "the job works on: {}", scene.log());
        assert_ne!(scene.exit_code(), Some(0));
        assert!(!scene.log().contains("neighbour"));
    }
}

/// Without /proc, a search for each of these 40 generations would outlast the margin.
#[test]
fn deep_step_with_a_process_group_is_killed_in_time_although_ps_hangs() {
    let host = Host {
        as_root: Some("only_ps 'exec sleep 200'"),
        setup: r#"export DOWN='if [ $0 = 0 ]; then $1; else sh -c "$DOWN" $(($0-1)) $1; fi; true'"#,
        launcher: r#"sh -c 'timeout 600 sh -c "$DOWN" 40 "$0"; true'"#,
        ..PLAIN
    };
    row(host, Outcome::Stopped, &[("run", Ending::Kill)]);
}

#[test]
fn posix_max_hold_stops_the_step_and_spares_its_neighbour() {
    // An orphan in the same process group, which writes to the log if it gets TERM.
    let setup = "( (trap 'echo neighbour >&2' TERM; sleep 200) & )";
    if !can_run(POSIX) {
        return;
    }
    let server = Server::start();
    let start = |line| Scene::start(&server, Host { setup, ..POSIX_TERMINAL }, line);
    for mut scene in ["run --max-hold 5", "hold --max-hold 5 --pid $$"].map(start) {
        assert!(scene.wait_for_the_lock().join().unwrap(), "the job works on: {}", scene.log());
        assert_ne!(scene.exit_code(), Some(0));
        assert!(!scene.log().contains("neighbour"));
    }
}

#[test]
fn posix_step_that_starts_after_the_listing_is_stopped() {
    let launcher = r#"sh -c 'again() { "$0" & until [ $(wc -l < steps) = 2 ]; do :; done; }
        trap again TERM; "$0"; true'"#;
    if !can_run(POSIX) {
        return;
    }
    let server = Server::start();
    let mut scene = Scene::start(&server, Host { launcher, ..POSIX_TERMINAL }, "run");
    scene.caller().signal(Signal::SIGTERM);
    scene.exit_code();
    assert_eq!(scene.starts(), 2);
    assert!(scene.last_step().has_its_signal());
}

#[test]
fn posix_background_job_does_not_keep_the_lock_of_hold() {
    if !can_run(POSIX) {
        return;
    }
    let server = Server::start();
    let scene = Scene::start(&server, Host { setup: "sleep 200 &", ..POSIX }, "hold --pid $$");
    scene.end_job();
    assert!(scene.wait_for_the_lock().join().unwrap());
}

#[test]
fn posix_ps_that_fails_or_hangs_is_named_and_the_command_still_ends() {
    if !can_run(POSIX) {
        return;
    }
    let server = Server::start();
    for prepare in ["posix_only && only_ps 'exit 1'", "posix_only && only_ps 'exec sleep 200'"] {
        let host = Host { as_root: Some(prepare), ..POSIX_TERMINAL };
        let mut scene = Scene::start(&server, host, "run");
        scene.says("or a working /bin/ps");
        scene.caller().signal(Signal::SIGTERM);
        assert_eq!(scene.exit_code(), Some(143));
    }
}

#[test]
fn ctrl_z_for_longer_than_the_lease_is_reported_as_a_stop() {
    let server = Server::start();
    let mut scene = Scene::start(&server, PLAIN, "run --expiry 4 --json");
    let next = scene.wait_for_the_lock();
    scene.caller().signal(Signal::SIGTSTP);
    next.join().unwrap();
    scene.caller().signal(Signal::SIGCONT);
    assert_eq!(scene.exit_code(), Some(79));
    scene.says(r#""reason":"stopped""#);
}

/// Each limit either leaves room to run the job and to stop it, or is named as the cause.
#[test]
fn limit_on_threads_is_named_or_harmless() {
    if !scene::is_root() {
        return;
    }
    let server = &Server::start();
    let runs = |limit: u32, form: &str| {
        let mut scene = Scene::with_process_limit(server, limit, form);
        eventually(|| scene.starts() > 0 || scene.has_exited());
        if scene.starts() == 0 {
            assert_ne!(scene.exit_code(), Some(0));
            assert!(scene.log().contains("Resource temporarily"), "{limit}: {}", scene.log());
            return false;
        }
        assert!(server.admin().del(&scene.key));
        scene.says("deleted");
        scene.exit_code();
        true
    };
    thread::scope(|scope| {
        for form in ["run --expiry 9", "run --expiry 9 --json", "hold --expiry 9"] {
            scope.spawn(move || (1..30).find(|limit| runs(*limit, form)).expect("one is enough"));
        }
    });
}
