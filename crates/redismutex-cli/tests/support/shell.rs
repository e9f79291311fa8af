//! Shell scripts that call the program, or run under its lock.

use super::{
    Bench, CommandOutput, ENDLESS, SHORT_LEASE, becomes_true, binary, output, patience, read, start,
};
use nix::sys::signal::Signal;
use std::process::Command;

/// Shell code that creates the file `up`, and waits for the file `go` or the end of the test.
pub(crate) const PAUSE: &str =
    "echo > $D/up; while [ -d $D ] && [ ! -e $D/go ]; do sleep 0.02; done";

/// A shell script with the program on its PATH, its server, the key in `$K`, the directory in `$D`,
/// and [`PAUSE`] and the time limits in variables of their names.
pub(crate) fn script(bench: &Bench, shell: &str, text: &str) -> Command {
    let mut command = Command::new(shell);
    let bin = binary().parent().unwrap().display();
    command.args(["-c", text]).env("REDISMUTEX_URL", bench.server.url()).env("K", &bench.key);
    command.env("D", bench.dir.path()).env("PAUSE", PAUSE).env("PATIENCE", patience());
    command.env("SHORT_LEASE", SHORT_LEASE).env("ENDLESS", ENDLESS);
    command.env("PATH", format!("{bin}:{}", std::env::var("PATH").unwrap()));
    command
}

/// The shells of this machine that `eval` what `hold` prints.
pub(crate) fn shells() -> impl Iterator<Item = &'static str> {
    installed(&["sh", "bash", "zsh"])
}

/// Those of `wanted` that this machine has. `cargo xtask ci` installs all of them.
pub(crate) fn installed(wanted: &[&'static str]) -> std::vec::IntoIter<&'static str> {
    let is_there = |shell: &&str| redismutex_testkit::is_installed(shell);
    let shells: Vec<_> = wanted.iter().copied().filter(is_there).collect();
    shells.into_iter()
}

/// What a shell says that cannot see /proc.
pub(crate) fn without_proc(bench: &Bench, text: &str) -> CommandOutput {
    let text = format!("umount -l /proc && test ! -e /proc/self && {text}");
    let plain = script(bench, "sh", &text);
    let mut command = Command::new("unshare");
    command.args(["--mount", "--propagation", "private"]);
    command.arg(plain.get_program()).args(plain.get_args());
    for (name, value) in plain.get_envs() {
        command.env(name, value.unwrap_or_default());
    }
    output(command)
}

/// A script as the first process of a container: no signal leaves that.
pub(crate) fn in_container(bench: &Bench, shell: &str, text: &str) -> Command {
    let plain = script(bench, shell, text);
    let mut command = Command::new("unshare");
    command.args(["--pid", "--fork", "--mount-proc", "--kill-child"]);
    command.arg(plain.get_program()).args(plain.get_args());
    for (name, value) in plain.get_envs() {
        command.env(name, value.unwrap_or_default());
    }
    command
}

/// Options with which neither the end of the lease nor KILL comes before [`slow_to_end`] has ended.
pub(crate) const UNHURRIED: [&str; 4] = ["--expiry", ENDLESS, "--kill-after", ENDLESS];

/// A shell that dies of TERM at once, and below it one that takes its time and notes when it has
/// ended.
pub(crate) fn slow_to_end(bench: &Bench) -> String {
    format!(
        "sh -c 'trap \"sleep 0.7; date +%s.%N > {ended}.tmp; mv {ended}.tmp {ended}; exit\" TERM; \
         echo up > {up}; while :; do sleep 0.02; done'; true",
        ended = bench.file("ended").display(),
        up = bench.file("up").display()
    )
}

/// Sends TERM to the program with this pid, which runs what is slow to end, and sees who is granted
/// the lock when. The file `go` says that the signal was sent.
pub(crate) fn granted_after_the_end(bench: &Bench, pid: i32) {
    assert!(becomes_true(|| bench.file("up").exists()));
    let mut next = start(bench.run(&["-w", patience()], &["date", "+%s.%N"]));
    assert!(becomes_true(|| !bench.server.admin().keys_matching("*queue").is_empty()));
    nix::sys::signal::kill(nix::unistd::Pid::from_raw(pid), Signal::SIGTERM).unwrap();
    std::fs::write(bench.file("go"), "").unwrap();
    let granted: f64 = next.end().code(0).stdout.trim().parse().unwrap();
    assert!(becomes_true(|| bench.file("ended").exists()), "what was slow did not end by itself");
    let ended: f64 = read(&bench.file("ended")).trim().parse().unwrap();
    assert!(ended < granted, "ended {ended}, granted to another {granted}");
}
