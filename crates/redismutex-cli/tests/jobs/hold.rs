//! Locks that outlast one command: `hold` and `lead`.

#![cfg(target_os = "linux")]

use crate::support::{
    Bench, ENDLESS, Logged, SHORT_LEASE, eventually, is_alive, output, patience, read, start,
};
use std::process::Command;
use std::time::{Duration, Instant};

/// Shell code that creates the file `up`, and waits for the file `go` or the end of the test.
const PAUSE: &str = "echo > $D/up; while [ -d $D ] && [ ! -e $D/go ]; do sleep 0.02; done";

/// A shell script with the program on its PATH, its server, the key in `$K`, the directory in `$D`,
/// and [`PAUSE`] and the time limits in variables of their names.
pub fn script(bench: &Bench, shell: &str, text: &str) -> Command {
    let mut command = Command::new(shell);
    let bin = crate::support::binary().parent().unwrap().display();
    command.args(["-c", text]).env("REDISMUTEX_URL", bench.server.url()).env("K", &bench.key);
    command.env("D", bench.dir.path()).env("PAUSE", PAUSE).env("PATIENCE", patience());
    command.env("SHORT_LEASE", SHORT_LEASE).env("ENDLESS", ENDLESS);
    command.env("PATH", format!("{bin}:{}", std::env::var("PATH").unwrap()));
    command
}

/// The shells of this machine that `eval` what `hold` prints.
pub fn shells() -> impl Iterator<Item = &'static str> {
    installed(&["sh", "bash", "zsh"])
}

/// Those of `wanted` that this machine has. `cargo xtask ci` installs all of them.
pub fn installed(wanted: &[&'static str]) -> std::vec::IntoIter<&'static str> {
    let is_there = |shell: &&str| redismutex_testkit::is_installed(shell);
    let shells: Vec<_> = wanted.iter().copied().filter(is_there).collect();
    shells.into_iter()
}

#[test]
fn hold_keeps_a_lock_over_the_steps_of_a_script() {
    let text = "eval \"$(redismutex hold --expiry $SHORT_LEASE \"$K\")\" || exit; \
                echo \"$REDISMUTEX_KEY\"; sleep $SHORT_LEASE; sleep 0.5; \
                redismutex run -n \"$K\" true; echo $?; \
                redismutex release \"$K\" --value \"$REDISMUTEX_VALUE\"; echo $?; \
                redismutex run -n \"$K\" echo free; \
                redismutex release \"$K\" --value \"$REDISMUTEX_VALUE\"; echo $?";
    let mut bench = Bench::new("hold");
    let start = |shell| {
        // A shell has to quote it.
        bench.key = format!("{shell} it's $HOME");
        (start(script(&bench, shell, text)), bench.key.clone())
    };
    let scripts: Vec<_> = shells().map(start).collect();
    for (mut shell, key) in scripts {
        shell.end(None).code(0).stdout_is(&format!("{key}\n1\n0\nfree\n79\n"));
    }
}

#[test]
fn hold_ends_with_its_shell() {
    let bench = Bench::new("shell");
    let up = bench.file("up");
    let text = format!(
        "eval \"$(redismutex hold --expiry $ENDLESS $K)\"; \
         echo > {}; while :; do sleep 0.1; done",
        up.display()
    );
    let mut shell = start(script(&bench, "bash", &text));
    assert!(eventually(|| up.exists()));
    assert!(bench.server.admin().exists(&bench.key));
    shell.0.kill().unwrap();
    shell.0.wait().unwrap();
    assert!(eventually(|| !bench.server.admin().exists(&bench.key)));
}

#[test]
fn hold_tells_its_shell_of_a_loss() {
    let bench = Bench::new("told");
    let up = bench.file("up");
    let text = format!(
        "trap 'echo told; exit 4' TERM; eval \"$(redismutex hold --expiry $SHORT_LEASE $K)\"; \
         echo > {}; while :; do sleep 0.05; done",
        up.display()
    );
    let mut shell = start(script(&bench, "sh", &text));
    assert!(eventually(|| up.exists()));
    assert!(bench.server.admin().del(&bench.key));
    shell.end(None).code(4).stdout_is("told\n");
}

#[test]
fn hold_of_a_busy_lock_fails_in_the_script() {
    let bench = Bench::new("busy");
    let _held = bench.hold(&[]);
    let text = "eval \"$(redismutex hold -n -E 75 $K)\" || echo \"no: $?\"";
    output(script(&bench, "sh", text)).code(0).stdout_is("no: 75\n").stderr_has("busy");
}

#[test]
fn hold_that_cannot_tell_its_variables_gives_the_lock_back() {
    let bench = Bench::new("full");
    let text = "redismutex hold $K > /dev/full; echo $?; redismutex run -n $K echo free";
    output(script(&bench, "sh", text)).code(0).stdout_is("70\nfree\n");
}

#[test]
fn hold_in_a_subshell_ends_with_the_subshell() {
    let bench = Bench::new("inner");
    let text = "(eval \"$(redismutex hold --expiry $ENDLESS $K)\"; echo held); \
                redismutex run -w $PATIENCE $K echo free";
    for shell in shells() {
        output(script(&bench, shell, text)).code(0).stdout_is("held\nfree\n");
    }
}

#[test]
fn hold_keeps_several_locks_each_with_its_own_token() {
    let bench = Bench::new("two");
    let text = "eval \"$(redismutex hold $K-1)\" || exit; one=$REDISMUTEX_VALUE; \
                eval \"$(redismutex hold $K-2)\" || exit; two=$REDISMUTEX_VALUE; \
                redismutex run -n $K-1 true; redismutex run -n $K-2 true; \
                redismutex release $K-1 --value $one; redismutex run -n $K-1 echo first; \
                redismutex run -n $K-2 true && exit 9; \
                redismutex release $K-2 --value $two; redismutex run -n $K-2 echo second";
    for shell in shells() {
        output(script(&bench, shell, text)).code(0).stdout_is("first\nsecond\n");
    }
}

#[test]
fn hold_in_a_script_that_runs_itself_ends_with_the_inner_one() {
    let bench = Bench::new("deep");
    let file = bench.file("script");
    // Both shells have the same command line.
    let text = "depth=${depth:-0}; \
                eval \"$(redismutex hold --expiry $ENDLESS $K-$depth)\" || exit; \
                if [ $depth = 0 ]; then depth=1 $SHELL $0; \
                redismutex run -w $PATIENCE $K-1 echo free; fi; \
                redismutex run -n $K-0 true || echo \"held at $depth\"";
    std::fs::write(&file, text).unwrap();
    for shell in shells() {
        let mut command = script(&bench, "sh", "exec $SHELL $FILE");
        command.env("SHELL", shell).env("FILE", &file);
        let said = output(command).code(0);
        said.stdout_is("held at 1\nfree\nheld at 0\n");
    }
}

#[test]
fn hold_for_nobody_and_release_of_nothing_say_so() {
    let bench = Bench::new("nobody");
    // No system gives a number as large as that.
    let hold = output(bench.program(&["hold", "--pid", "2147483647", &bench.key]));
    hold.code(2).stdout_is("/bin/sh -c 'exit 2'\n").stderr_has("2147483647");
    assert!(!bench.server.admin().exists(&bench.key));
    let release = output(bench.program(&["release", &bench.key, "--value", ""]));
    release.code(79).stderr_has("--value");
}

#[test]
fn lead_stands_again_after_a_loss() {
    let bench = Bench::new("lead");
    let (log, last) = (bench.file("log"), bench.file("last"));
    std::fs::write(&log, "").unwrap();
    let script = format!(
        "if [ -e {} ]; then exit 5; fi; echo $$ >> {}; exec sleep 600",
        last.display(),
        log.display()
    );
    // A stall may end this lease, which only adds a term.
    let words = ["lead", "--expiry", "1s", &bench.key, "--", "sh", "-c", &script];
    let mut lead = start(bench.program(&words));
    let terms = || -> Vec<i32> { read(&log).lines().map(|pid| pid.parse().unwrap()).collect() };
    assert!(eventually(|| !terms().is_empty()));
    let before = terms().len();
    assert!(eventually(|| bench.server.admin().del(&bench.key)));
    assert!(eventually(|| terms().len() > before), "it did not stand again after a loss");
    // Longer than the lease and the pause after a loss, so that `lead` finds no server.
    bench.server.kill9();
    std::thread::sleep(Duration::from_secs(2));
    assert!(eventually(|| !terms().into_iter().any(is_alive)));
    std::fs::write(&last, "").unwrap();
    bench.server.restart();
    lead.end(None).code(5);
    assert!(!bench.server.admin().exists(&bench.key));
}

#[test]
fn lead_ends_by_a_signal() {
    let bench = Bench::new("ends");
    let up = bench.file("up");
    let script = format!("echo > {}; exec sleep 600", up.display());
    let mut lead = start(bench.program(&["lead", &bench.key, "--", "sh", "-c", &script]));
    assert!(eventually(|| up.exists()));
    lead.signal(nix::sys::signal::Signal::SIGTERM);
    lead.end(None).code(143);
    // Also where it waits for a server.
    let mut command = crate::support::program(&["lead", "k", "true"]);
    command.env("REDISMUTEX_URL", "redis://127.0.0.1:1/0");
    let mut lead = Logged::start(command);
    lead.says("refused");
    lead.terminate().code(143);
}

/// It cleans up for longer than the lock lasts.
#[test]
fn lead_that_was_asked_to_end_does_not_stand_again() {
    let bench = Bench::new("asked");
    let text = "exec redismutex lead --expiry $SHORT_LEASE --kill-after $ENDLESS $K -c \"$JOB\"";
    let job = "trap 'trap \"\" TERM; eval \"$PAUSE\"; exit 0' TERM; echo up >> $D/log; \
               while :; do sleep 0.1; done";
    let mut command = script(&bench, "sh", text);
    command.env("JOB", job);
    let mut lead = Logged::start(command);
    assert!(eventually(|| bench.file("log").exists()));
    lead.process.signal(nix::sys::signal::Signal::SIGTERM);
    assert!(eventually(|| bench.file("up").exists()));
    assert!(bench.server.admin().del(&bench.key));
    lead.says("lost");
    std::fs::write(bench.file("go"), "").unwrap();
    lead.end();
    assert_eq!(read(&bench.file("log")), "up\n", "it began once more");
}

#[test]
fn lead_stands_again_after_a_signal_to_reload() {
    let bench = Bench::new("reload");
    let log = bench.file("log");
    let script = format!(
        "trap 'echo > {0}.hup' HUP; echo up >> {0}; while :; do sleep 0.1; done",
        log.display()
    );
    let words = ["lead", "--expiry", SHORT_LEASE, &bench.key, "--", "sh", "-c", &script];
    let mut lead = start(bench.program(&words));
    assert!(eventually(|| log.exists()));
    lead.signal(nix::sys::signal::Signal::SIGHUP);
    assert!(eventually(|| bench.file("log.hup").exists()));
    bench.server.admin().del(&bench.key);
    assert!(eventually(|| read(&log).lines().count() == 2));
    lead.signal(nix::sys::signal::Signal::SIGTERM);
    lead.end(None).code(143);
}

#[test]
fn lead_pauses_while_the_server_is_away() {
    let mut command = crate::support::program(&["lead", "k", "true"]);
    command.env("REDISMUTEX_URL", "redis://127.0.0.1:1/0");
    let began = Instant::now();
    let mut lead = Logged::start(command);
    lead.says("refused");
    std::thread::sleep(Duration::from_secs(1));
    let said = lead.terminate();
    let most = 2 + began.elapsed().as_secs();
    assert!(said.stderr.lines().count() as u64 <= most, "{}", said.stderr);
}

#[test]
fn release_by_value_touches_no_other_lock() {
    let bench = Bench::new("two");
    let text = "eval \"$(redismutex hold $K:a)\"; eval \"$(redismutex hold $K:b)\"; \
                redismutex release $K:a --value \"$REDISMUTEX_VALUE\"; echo $?; \
                redismutex run -n $K:b true; echo $?";
    output(script(&bench, "bash", text)).code(0).stdout_is("79\n1\n");
}

#[test]
fn hold_keeps_no_descriptor_of_its_caller() {
    let bench = Bench::new("fd");
    let text = "(exec 3>&1; eval \"$(redismutex hold --pid 0 $K)\"; \
                echo \"$REDISMUTEX_VALUE\" > $DIR) | cat; \
                redismutex release $K --value \"$(cat $DIR)\"; echo $?";
    let mut command = script(&bench, "bash", text);
    command.env("DIR", bench.file("value"));
    output(command).code(0).stdout_is("0\n");
}

#[test]
fn lead_passes_to_the_next_host_when_the_first_dies() {
    let bench = Bench::new("hosts");
    let log = bench.file("log");
    let script = format!("echo $WHO >> {}; exec sleep 600", log.display());
    let host = |who: &str, expiry: &str| {
        let words = ["lead", "--expiry", expiry, &bench.key, "--", "sh", "-c", &script];
        let mut command = bench.program(&words);
        command.env("WHO", who);
        start(command)
    };
    let leaders = || if log.exists() { read(&log) } else { String::new() };
    let mut first = host("one", SHORT_LEASE);
    assert!(eventually(|| leaders() == "one\n"));
    let mut second = host("two", ENDLESS);
    assert!(eventually(|| !bench.server.admin().keys_matching("*queue").is_empty()));
    first.0.kill().unwrap();
    assert!(eventually(|| leaders() == "one\ntwo\n"), "nobody took over: {}", leaders());
    second.signal(nix::sys::signal::Signal::SIGTERM);
    second.end(None).code(143);
}

#[test]
fn hold_for_a_process_ends_with_that_process() {
    let bench = Bench::new("pid");
    let mut job = Command::new("sleep").arg("600").spawn().unwrap();
    let words = ["hold", "--expiry", ENDLESS, "--pid", &job.id().to_string(), &bench.key];
    output(bench.program(&words)).code(0).stdout_has("REDISMUTEX_VALUE=");
    output(bench.run(&["-n"], &["true"])).code(1);
    job.kill().unwrap();
    job.wait().unwrap();
    output(bench.run(&["-w", patience()], &["true"])).code(0);
}

#[test]
fn hold_keeps_the_lock_until_the_step_of_a_killed_shell_has_ended() {
    let ended = "date +%s.%N > $D/new; mv $D/new $D/ended";
    for step in [
        format!("sh -c '{PAUSE}; sleep 1; {ended}'"),
        // A copy of the shell, which knows the lock only as a variable.
        format!("true | while {PAUSE}; sleep 0.5; sleep 0.5; do {ended}; break; done"),
    ] {
        let bench = Bench::new("step");
        let text =
            format!("eval \"$(redismutex hold --expiry $ENDLESS $K)\" || exit; {step}; true");
        let mut shell = start(script(&bench, "sh", &text));
        crate::signals::granted_after_the_end(&bench, shell.pid());
        shell.end(None).code(143);
    }
}

#[test]
fn hold_does_not_wait_for_what_a_script_leaves_in_the_background() {
    let bench = Bench::new("left");
    let text = "eval \"$(redismutex hold --expiry $ENDLESS $K)\" || exit; \
                sleep 600 > /dev/null 2>&1 & echo $!";
    let left = output(script(&bench, "sh", text)).code(0).stdout;
    output(bench.run(&["-w", patience()], &["true"])).code(0);
    let left = nix::unistd::Pid::from_raw(left.trim().parse().unwrap());
    nix::sys::signal::kill(left, nix::sys::signal::Signal::SIGKILL).unwrap();
}

#[test]
fn hold_does_not_wait_for_a_background_job_that_is_scheduled_late() {
    let bench = Bench::new("late");
    // `set -m` gives the job no signs of `&`. It stays a runnable copy of the shell, like a fork
    // that has had no CPU yet, and ignores SIGINT only after `go`.
    let text = "eval \"$(redismutex hold --expiry $ENDLESS $K)\" || exit; set -m; \
                (while [ -d $D ] && [ ! -e $D/go ]; do :; done; trap '' INT; \
                while [ -d $D ]; do sleep 0.1; done) > /dev/null 2>&1 &";
    output(script(&bench, "bash", text)).code(0);
    // Several polls after the end of the shell.
    std::thread::sleep(Duration::from_secs(1));
    assert!(bench.server.admin().exists(&bench.key), "it may still be a step");
    std::fs::write(bench.file("go"), "").unwrap();
    output(bench.run(&["-w", patience()], &["true"])).code(0);
}
