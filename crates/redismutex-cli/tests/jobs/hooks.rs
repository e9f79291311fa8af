//! Hooks: when each runs, what it reads, and that a signal still ends the program.

#![cfg(target_os = "linux")]

use crate::support::{Bench, Logged, becomes_true, binary, is_alive, output, read, start};
use nix::sys::signal::Signal;
use redismutex_testkit::PATIENCE;
use std::os::unix::fs::PermissionsExt as _;

/// Options with hooks that note what they were told, and where they note it.
fn noting(bench: &Bench) -> (Vec<String>, std::path::PathBuf) {
    let log = bench.file("log");
    let hook = |text: &str| format!("echo {text} >> {}", log.display());
    let options = [
        ("--on-start", hook("start $REDISMUTEX_KEY")),
        ("--on-success", hook("good")),
        ("--on-failure", hook("bad $REDISMUTEX_EXIT_CODE")),
    ];
    (options.into_iter().flat_map(|(name, hook)| [name.to_owned(), hook]).collect(), log)
}

#[test]
fn hooks_run_at_start_and_by_how_it_ended() {
    for (code, said) in [(0, "good"), (3, "bad 3")] {
        let bench = Bench::new("hooks");
        let (options, log) = noting(&bench);
        let options: Vec<_> = options.iter().map(String::as_str).collect();
        // Nothing waits for the first one.
        let script = format!("while [ ! -s {} ]; do sleep 0.02; done; exit {code}", log.display());
        output(bench.run(&options, &["sh", "-c", &script])).code(code);
        assert_eq!(read(&log), format!("start {}\n{said}\n", bench.key));
    }
}

#[test]
fn only_the_failure_hook_runs_for_a_command_that_cannot_start() {
    let bench = Bench::new("never");
    let (options, log) = noting(&bench);
    let options: Vec<_> = options.iter().map(String::as_str).collect();
    let file = bench.file("nonsense");
    std::fs::write(&file, b"#!/no/such/interpreter\n").unwrap();
    std::fs::set_permissions(&file, std::fs::Permissions::from_mode(0o755)).unwrap();
    output(bench.run(&options, &[file.to_str().unwrap()])).code(127);
    output(bench.run(&options, &["no-such-command"])).code(127).stderr_has("not found");
    output(bench.run(&options, &["/"])).code(126);
    let hook = format!("cat >> {}", log.display());
    output(bench.run(&["--hook-output", "--on-failure", &hook], &["nope"])).code(127);
    // The hook for the start would run beside us.
    std::thread::sleep(std::time::Duration::from_millis(300));
    assert_eq!(read(&log), "bad 127\nbad 127\nbad 126\nnope: command not found\n");
}

#[test]
fn hook_for_the_end_runs_when_the_guardian_was_killed() {
    let bench = Bench::new("guard");
    let (options, log) = noting(&bench);
    let options: Vec<_> = options.iter().map(String::as_str).collect();
    let body = format!(
        "while [ ! -s {} ]; do sleep 0.02; done; kill -9 $PPID; exec sleep 600",
        log.display()
    );
    output(bench.run(&options, &["sh", "-c", &body])).code(70);
    assert_eq!(read(&log), format!("start {}\nbad 70\n", bench.key));
}

#[test]
fn signal_ends_a_hook_and_the_wait_for_it() {
    let bench = Bench::new("hook");
    let up = bench.file("up");
    let hook = format!("echo $$ > {0}.tmp; mv {0}.tmp {0}; sleep 600; true", up.display());
    let mut run = start(bench.run(&["--on-success", &hook], &["true"]));
    assert!(becomes_true(|| up.exists()));
    run.signal(Signal::SIGTERM);
    // The hook would be given up after a minute, which is within the whole patience.
    run.end_within(PATIENCE / 2).code(143);
    let hook = read(&up).trim().parse().unwrap();
    assert!(becomes_true(|| !is_alive(hook)), "the hook runs on");
}

#[test]
fn hook_reads_the_end_of_what_the_command_printed() {
    let bench = Bench::new("output");
    let mail = bench.file("mail");
    let hook = format!("cat > {}", mail.display());
    let options = ["--hook-output", "--on-failure", &*hook];
    let said = output(bench.run(&options, &["sh", "-c", "echo out; echo err >&2; exit 3"]));
    said.code(3).stdout_is("out\n").stderr_is("err\n");
    let told = read(&mail);
    assert!(told.contains("out\n") && told.contains("err\n"), "{told}");

    // Much more than is kept and than a pipe holds, to a reader who takes his time.
    let log = bench.file("log");
    let mut command = std::process::Command::new("bash");
    let script =
        "\"$0\" run --hook-output --on-success \"$1\" \"$2\" seq 99999 | (sleep 0.5; cat > $3)";
    command.args(["-c", script]).arg(binary()).args([&*hook, &*bench.key]);
    command.arg(&log).env("REDISMUTEX_URL", bench.server.url());
    output(command).code(0);
    let (all, told) = (read(&log), read(&mail));
    assert!(all.lines().count() == 99_999 && all.ends_with(&told) && told.len() == 10_000);
}

#[test]
fn output_is_whole_where_no_hook_wants_it() {
    let bench = Bench::new("whole");
    let mut command = std::process::Command::new("bash");
    let script = "\"$0\" run --hook-output --on-failure true \"$1\" seq 99999 | (sleep 0.5; wc -l)";
    command.args(["-c", script]).arg(binary()).arg(&bench.key);
    command.env("REDISMUTEX_URL", bench.server.url());
    output(command).code(0).stdout_is("99999\n");
}

#[test]
fn signal_ends_the_wait_for_a_reader_of_the_output() {
    let bench = Bench::new("reader");
    // More than fits into the pipe that nobody reads here, and less than into two.
    let options = ["--verbose", "--hook-output", "--on-success", "cat > /dev/null"];
    let mut run = Logged::start(bench.run(&options, &["seq", "20000"]));
    run.says("released");
    run.process.signal(Signal::SIGTERM);
    // Any shutdown is cut short after a minute, which is within the whole patience.
    run.process.end_within(PATIENCE / 2).code(143);
}

#[test]
fn reader_that_goes_away_ends_the_command_whose_output_is_kept() {
    let bench = Bench::new("head");
    let script = "\"$0\" run --hook-output --on-failure true \"$1\" yes | head -1; \
                  echo ${PIPESTATUS[0]}";
    let mut command = std::process::Command::new("bash");
    command.args(["-c", script]).arg(binary()).arg(&bench.key);
    command.env("REDISMUTEX_URL", bench.server.url());
    output(command).code(0).stdout_is("y\n141\n");
}
