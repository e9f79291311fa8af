//! Signals that the caller ignores stay ignored, and `run` ignores no others for its command.

use crate::support::{Bench, becomes_true, document, output, start};
use nix::sys::signal::Signal;

#[test]
fn what_nohup_ignores_stays_ignored() {
    let bench = Bench::new("ignored");
    let run =
        bench.run_words(&["k", "-c", "echo on; kill -HUP $PPID; kill -HUP $$; sleep 0.3; exit 5"]);
    let mut nohup = std::process::Command::new("nohup");
    nohup.arg(run.get_program()).args(run.get_args()).env("REDISMUTEX_URL", bench.url());
    nohup.stdin(std::process::Stdio::null());
    output(nohup).code(5);

    // The same for a signal to the process that holds the lock.
    let mut command = std::process::Command::new("nohup");
    let log = bench.file("log");
    let script = format!(
        "echo up > {0}; while [ -e {0} ]; do sleep 0.02; done; sleep 0.3; exit 4",
        log.display()
    );
    let run = bench.run(&[], &["sh", "-c", &script]);
    command.arg(run.get_program()).args(run.get_args()).env("REDISMUTEX_URL", bench.url());
    let mut nohup = start(command);
    assert!(becomes_true(|| log.exists()));
    nohup.signal(Signal::SIGHUP);
    std::fs::remove_file(&log).unwrap();
    nohup.end().code(4);
}

#[test]
fn the_command_has_no_signal_blocked_or_ignored() {
    if !redismutex_testkit::has_procfs("the signal masks of the command") {
        return;
    }
    let bench = Bench::new("ignored");
    let ended = output(bench.run_words(&["k", "grep", "-E", "^Sig(Blk|Ign)", "/proc/self/status"]));
    assert_eq!(ended.stdout.lines().count(), 2, "{}", ended.stderr);
    for line in ended.stdout.lines() {
        let mask = line.split_whitespace().nth(1).unwrap();
        // The C library keeps signals 32 and 33 for itself.
        let mask = u64::from_str_radix(mask, 16).unwrap() & 0x7fff_ffff;
        assert_eq!(mask, 0, "{line}");
    }
}

#[test]
fn manual_names_each_ignored_signal_that_the_command_does_not_ignore() {
    if !redismutex_testkit::has_procfs("the signal masks of the command") {
        return;
    }
    let bench = Bench::new("exceptions");
    let signals = Signal::iterator().filter(|it| !matches!(it, Signal::SIGKILL | Signal::SIGSTOP));
    let signals: Vec<_> = signals.map(|it| (it as i32, &it.as_str()[3..])).collect();
    let numbers: Vec<_> = signals.iter().map(|(number, _)| number.to_string()).collect();
    // Not grep, which catches SIGSEGV by itself.
    let run = bench.run_words(&["k", "sed", "-n", "/^SigIgn/p", "/proc/self/status"]);
    // dash does not pass an ignored SIGCHLD on.
    let mut caller = std::process::Command::new("bash");
    caller.args(["-c", &format!("trap '' {}; exec \"$0\" \"$@\"", numbers.join(" "))]);
    caller.arg(run.get_program()).args(run.get_args()).env("REDISMUTEX_URL", bench.url());
    let said = output(caller).code(0);
    let mask = u64::from_str_radix(said.stdout.split_whitespace().nth(1).unwrap(), 16).unwrap();
    let reset = signals.iter().filter(|(number, _)| mask >> (number - 1) & 1 == 0);
    let reset: Vec<_> = reset.map(|(_, name)| *name).collect();
    assert_eq!(reset, ["PIPE", "CHLD"]);
    let page = document("guides/command-line.md");
    let promise = page.split("\n\n").find(|it| it.contains("as `nohup` does")).unwrap();
    assert!(reset.iter().all(|name| promise.contains(name)), "{promise}");
}
