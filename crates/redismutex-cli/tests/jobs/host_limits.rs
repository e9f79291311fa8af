//! Hosts that lack /proc or /bin/sh, or limit threads and open files.

#![cfg(target_os = "linux")]

use crate::support::{Bench, CommandOutput, binary, output, path_with_server};
use std::io::Write as _;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};

/// Runs `script` with mounts of its own, and with the program as `$0`. `None` unless we are root.
fn as_root(bench: &Bench, script: &str) -> Option<CommandOutput> {
    if !nix::unistd::Uid::effective().is_root() {
        // The harness hides `eprintln!` in passing tests.
        let _ = std::io::stderr().write_all(b"not root: a test of local failures is left out\n");
        return None;
    }
    let mut command = Command::new("unshare");
    command.args(["--mount", "bash", "-ec", script]).arg(binary()).stdin(Stdio::null());
    command.env("PATH", path_with_server()).env("REDISMUTEX_URL", bench.server.url());
    command.env("REDISMUTEX_LOCAL_DIR", bench.file("local")).current_dir(&bench.dir);
    Some(output(command))
}

#[test]
fn private_server_inherits_no_descriptor_without_proc() {
    let bench = Bench::new("inherit");
    // `flock` succeeds only if no process has the descriptor's file open any more.
    let script = format!(
        r#"mount -t tmpfs none /proc; trap '"$0" local stop --force' EXIT
        (flock 3; flock 200; "$0" run --local k -- true) 3> low 200> high
        flock -w {0} low flock -w {0} high true"#,
        redismutex_testkit::PATIENCE.as_secs() / 2
    );
    if let Some(said) = as_root(&bench, &script) {
        said.code(0);
    }
}

#[test]
fn stalled_private_server_gets_no_rival_without_proc() {
    // In the second case, the log's lock does not show the server either.
    for accident in ["rm local/redis.sock", "rm local/server.log", ":"] {
        let bench = Bench::new("stalled");
        let script = format!(
            r#"mount -t tmpfs none /proc; "$0" local start > /dev/null
            server=$(grep -om1 '^[0-9]\+' local/server.log)
            trap 'kill -KILL $server; "$0" local stop --force' EXIT
            exec 9< local/server.log; kill -STOP $server; {accident}
            "$0" run --local k -- echo second || echo $?; trap - EXIT; kill -KILL $server
            # The server holds the lock of its log until it has exited.
            flock -s 9; exec 9<&-
            "$0" run --local k -- echo later; "$0" local stop"#
        );
        let Some(said) = as_root(&bench, &script) else { return };
        said.code(0).stdout_is("69\nlater\n").stderr_has("does not answer");
    }
}

#[test]
fn hook_that_cannot_start_is_reported() {
    let bench = Bench::new("shell");
    for (hook, command, code) in [
        ("--on-start", "true", 0),
        ("--on-success", "true", 0),
        ("--on-failure", "false", 1),
        ("--on-failure", "no-such-command", 127),
    ] {
        let script =
            format!(r#"mount --bind /dev/null /bin/sh; "$0" run --json {hook} : k -- {command}"#);
        let Some(said) = as_root(&bench, &script) else { return };
        let said = said.code(code).stderr_has(&format!("cannot start /bin/sh for {hook}: "));
        assert!(said.stderr.lines().all(|line| line.starts_with('{')), "{said:?}");
    }
}

/// A script that runs the program with `words` under `limit`, an option of `prlimit`.
fn limited(limit: &str, words: &str) -> String {
    static USERS: AtomicU32 = AtomicU32::new(0);
    // `RLIMIT_NPROC` counts all processes of a user, so each call has a user of its own.
    let id = 20_000 + std::process::id() % 100 * 200 + USERS.fetch_add(1, Ordering::Relaxed);
    format!(
        r#"chmod 777 .; touch program; mount --bind "$0" program
        exec setpriv --reuid {id} --regid {id} --clear-groups prlimit {limit} ./program {words}"#
    )
}

/// Raises `limit` from `least` until `words` succeed. Each failure on the way must name `remedy`.
fn assert_limit_is_named(limit: &str, least: u32, words: &str, remedy: &str) {
    let bench = Bench::new("limit");
    for value in least..40 {
        let script = limited(&format!("--{limit}={value}"), words);
        let Some(said) = as_root(&bench, &script) else { return };
        if said.status.success() {
            return assert!(value > least, "the limit has no effect");
        }
        said.code(70).stderr_has(remedy);
    }
    panic!("no limit is high enough");
}

#[test]
fn limit_on_threads_is_not_blamed_on_the_server() {
    // The look-up of a host name needs one more thread.
    let by_name = r#"ls --url "${REDISMUTEX_URL/127.0.0.1/localhost}""#;
    assert_limit_is_named("nproc", 1, by_name, "ulimit -u");
    assert_limit_is_named("nproc", 1, "run -n k -- true", "ulimit -u");
    assert_limit_is_named("nproc", 1, "wait k", "ulimit -u");
}

#[test]
fn doctor_names_a_limit_on_threads() {
    let Some(said) = as_root(&Bench::new("doctor"), &limited("--nproc=3", "doctor")) else {
        return;
    };
    assert!(
        format!("{said:?}").contains("ulimit -u") && !said.stderr.contains("panicked"),
        "{said:?}"
    );
}

#[test]
fn limit_on_open_files_is_not_blamed_on_the_server() {
    assert_limit_is_named("nofile", 4, "ls", "ulimit -n");
}

#[test]
fn limit_on_processes_is_not_blamed_on_the_private_server() {
    for limit in ["--nproc=2", "--nproc=1"] {
        // The user may be unable to reach the real server's file. Neither limit lets it start.
        let start = limited(limit, "local start");
        let script = format!("ln -s /bin/true valkey-server; PATH=$PWD:$PATH; {start}");
        let Some(said) = as_root(&Bench::new("launch"), &script) else { return };
        said.code(70).stderr_has("ulimit -u");
    }
}
