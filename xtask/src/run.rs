//! Subprocesses and workspace paths.

use std::ffi::{OsStr, OsString};
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Output, Stdio};
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::mpsc;
use std::time::{Instant, UNIX_EPOCH};

use crate::cpu::{self, Meter};
use crate::{delays, lock_order, stops};

/// Errors are messages for the user.
pub(crate) type Result<T = ()> = std::result::Result<T, String>;

/// The packages and features for tests, clippy and rustdoc. All three use the same selection,
/// because a different one would make Cargo compile the dependencies again.
pub(crate) const WORKSPACE: &str = "--workspace --exclude=redismutex-python \
    --features redismutex/metrics,redismutex/tokio-util,redismutex/tracing";

/// Selects the tests under loom, which [`WORKSPACE`] leaves out.
pub(crate) const THREAD_MODELS_PACKAGE: &str = "-p redismutex-thread-models --features loom";

/// The directory for Debian packages that are unpacked instead of installed.
pub(crate) const UNPACKED: &str = "target/debian";

/// How libtest reports a test that does not apply to its topology.
pub(crate) const NOT_APPLICABLE: &str = "ignored, does not apply";

/// Whether each child gets its own process group, where the terminal's signals do not reach it.
pub(crate) static DETACHES_CHILDREN: AtomicBool = AtomicBool::new(false);

pub(crate) fn all_passed(failures: Vec<String>) -> Result {
    if failures.is_empty() { Ok(()) } else { Err(failures.join("\n")) }
}

/// Runs every step, even after a failure, or only the one that `only` names.
pub(crate) fn each_step<T: Copy>(
    steps: &[(&str, T)],
    only: Option<&str>,
    run: impl Fn(T) -> Result,
) -> Result {
    let selected = steps.iter().filter(|(name, _)| only.is_none_or(|it| it == *name));
    let failures = selected.filter_map(|&(name, step)| {
        println!("{name}:");
        report_step(name, || run(step)).err()
    });
    all_passed(failures.collect())
}

pub(crate) struct StepTime {
    pub(crate) seconds: u64,
    /// Of the step's subprocesses. Only Linux tells it.
    pub(crate) cpu_seconds: Option<u64>,
}

/// Runs the step `name` and prints how it ended, so that a failure shows while others still run.
pub(crate) fn report_step(name: &str, action: impl FnOnce() -> Result) -> Result {
    timed_step(name, action).0
}

/// As [`report_step`], and also returns the time that it prints.
pub(crate) fn timed_step(name: &str, action: impl FnOnce() -> Result) -> (Result, StepTime) {
    let start = Instant::now();
    let meter = Meter::default();
    let outcome = meter.during(action);
    let seconds = start.elapsed().as_secs();
    let cpu_seconds = meter.seconds();
    let cpu = cpu_seconds.map(|seconds| format!(", {seconds} s of CPU")).unwrap_or_default();
    match &outcome {
        Ok(()) => println!("{name}: ok, {seconds} s{cpu}"),
        Err(error) => println!("{name}: FAILED, {seconds} s{cpu}: {error}"),
    }
    let outcome = outcome.map_err(|error| format!("{name} FAILED: {error}"));
    (outcome, StepTime { seconds, cpu_seconds })
}

pub(crate) fn root() -> PathBuf {
    // Cargo sets the variable at run time. The compiled-in path is for a binary that is run
    // directly.
    let manifest = std::env::var_os("CARGO_MANIFEST_DIR")
        .map_or_else(|| PathBuf::from(env!("CARGO_MANIFEST_DIR")), PathBuf::from);
    manifest.parent().map_or(manifest.clone(), Path::to_path_buf)
}

/// The repository's URL from the workspace's `Cargo.toml`; `None` until it is published.
pub(crate) fn repository() -> Option<&'static str> {
    Some(env!("CARGO_PKG_REPOSITORY")).filter(|url| !url.is_empty())
}

/// Cargo's target directory, which users may have moved.
pub(crate) fn built() -> Result<PathBuf> {
    let us = std::env::current_exe()
        .map_err(|error| format!("cannot find the target directory: {error}"))?;
    Ok(us.parent().and_then(Path::parent).unwrap_or(Path::new("target")).to_owned())
}

/// A command that runs `name` in the workspace's root directory, without the variables
/// `CARGO_PKG_*`, `CARGO_MANIFEST_*` and `OUT_DIR` that xtask inherits. Some build scripts watch
/// them, so a Cargo that got them, as through pip, would rebuild half of the workspace.
pub(crate) fn program(name: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(name);
    command.current_dir(root()).env("PATH", search_path()).env_remove("OUT_DIR");
    if DETACHES_CHILDREN.load(Ordering::Relaxed) {
        command.process_group(0);
    }
    for (name, _) in std::env::vars_os() {
        let text = name.to_string_lossy();
        if text.starts_with("CARGO_PKG_") || text.starts_with("CARGO_MANIFEST_") {
            command.env_remove(&name);
        }
    }
    command
}

pub(crate) fn cargo() -> Command {
    program(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()))
}

/// The command as a shell line, for messages.
pub(crate) fn shown(command: &Command) -> String {
    let name = Path::new(command.get_program()).file_name().unwrap_or(command.get_program());
    let words = std::iter::once(name).chain(command.get_args());
    words.map(|word| word.to_string_lossy()).collect::<Vec<_>>().join(" ")
}

/// Runs the command to its end. The output has the streams that it pipes.
fn finish(command: &mut Command) -> Result<Output> {
    command.spawn().and_then(cpu::wait_with_output).map_err(|error| cannot_start(command, &error))
}

fn with_pipes(command: &mut Command) -> &mut Command {
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped())
}

/// Runs the command with inherited output, and returns how it ended.
pub(crate) fn status(command: &mut Command) -> Result<ExitStatus> {
    Ok(finish(command)?.status)
}

/// Runs the command with inherited output.
pub(crate) fn run(command: &mut Command) -> Result {
    let status = status(command)?;
    if status.success() {
        return Ok(());
    }
    Err(format!("`{}` failed ({status})", shown(command)))
}

/// Runs the command and returns its stdout. The error has the last line of its stderr.
pub(crate) fn quietly(command: &mut Command) -> Result<String> {
    let output = finish(with_pipes(command))?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy_owned(output.stdout));
    }
    let stderr = String::from_utf8_lossy(&output.stderr);
    let reason = stderr.lines().rfind(|line| !line.trim().is_empty()).unwrap_or("no reason given");
    Err(format!("`{}` failed: {}", shown(command), reason.trim()))
}

/// Runs the command with inherited stderr. Returns whether it succeeded, and its stdout.
pub(crate) fn capture_stdout(command: &mut Command) -> Result<(bool, String)> {
    let output = finish(command.stdout(Stdio::piped()))?;
    Ok((output.status.success(), String::from_utf8_lossy_owned(output.stdout)))
}

/// Runs a command of tests. Returns its stdout and stderr, also after a failure, whose output is
/// kept in `target/failures/` too: a test that fails seldom may not fail again.
pub(crate) fn tests(
    name: &str,
    command: &mut Command,
    with_stops: bool,
) -> Result<(Result, String)> {
    let temp = TempDir::create().map_err(|e| format!("cannot make a temporary directory: {e}"))?;
    command.env("TMPDIR", &temp.0);
    delays::preload(command, &temp.0)?;
    let reports = lock_order::Reports::collect(command, &temp.0)?;
    let child = with_pipes(command).spawn().map_err(|e| cannot_start(command, &e))?;
    let id = child.id();
    let (running, ended) = mpsc::channel();
    let random = stops::Random::new(delays::seed().unwrap_or_default(), name);
    let stops = with_stops.then(|| std::thread::spawn(move || stops::repeat(id, random, &ended)));
    let output = cpu::wait_with_output(child).map_err(|e| cannot_start(command, &e))?;
    drop(running);
    stops.map_or(Ok(()), |thread| thread.join().expect("the stops do not panic"))?;
    let text = [&output.stdout, &output.stderr].map(|it| String::from_utf8_lossy(it)).concat();
    let violations = reports.text()?;
    if output.status.success() && violations.is_empty() {
        return Ok((Ok(()), text));
    }
    let text = text + &violations;
    let time = UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
    let file = format!("target/failures/{time}-{}.txt", name.replace(' ', "-"));
    write(&root().join(&file), &text)?;
    Ok((Err(format!("tests of {name} failed; the output is in {file}")), text))
}

/// A `TMPDIR` that is removed on drop, with what pytest and shared servers leave in it. It is not
/// in `target/`, because the path of a Unix socket must be short.
struct TempDir(PathBuf);

impl TempDir {
    fn create() -> std::io::Result<Self> {
        static NEXT: AtomicU32 = AtomicU32::new(0);
        loop {
            let name = format!("xtask-{}", NEXT.fetch_add(1, Ordering::Relaxed));
            let path = std::env::temp_dir().join(name);
            match fs::create_dir(&path) {
                Err(error) if error.kind() == std::io::ErrorKind::AlreadyExists => continue,
                outcome => outcome?,
            }
            // Some tests run programs as another user.
            fs::set_permissions(&path, fs::Permissions::from_mode(0o1777))?;
            return Ok(Self(path));
        }
    }
}

impl Drop for TempDir {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}

/// Runs the command and returns its stdout and stderr, whatever its exit status.
pub(crate) fn output(command: &mut Command) -> Result<String> {
    let output = finish(with_pipes(command))?;
    let streams = [output.stdout, output.stderr];
    Ok(streams.map(String::from_utf8_lossy_owned).concat())
}

/// The `PATH`, followed by the programs in [`UNPACKED`].
pub(crate) fn search_path() -> OsString {
    let mut path = std::env::var_os("PATH").unwrap_or_default();
    for dir in ["usr/bin", "usr/sbin"] {
        path.push(":");
        path.push(root().join(UNPACKED).join(dir));
    }
    path
}

pub(crate) fn prepend_to_path(command: &mut Command, directory: &Path) {
    let old = command.get_envs().find(|(name, _)| *name == "PATH").and_then(|(_, value)| value);
    let mut path = directory.as_os_str().to_owned();
    path.extend([":".into(), old.map_or_else(search_path, OsStr::to_owned)]);
    command.env("PATH", path);
}

pub(crate) fn on_path(name: &str) -> Option<PathBuf> {
    std::env::split_paths(&search_path()).map(|dir| dir.join(name)).find(|file| is_executable(file))
}

pub(crate) fn is_executable(file: &Path) -> bool {
    file.metadata().is_ok_and(|meta| meta.is_file() && meta.permissions().mode() & 0o111 != 0)
}

fn cannot_start(command: &Command, error: &std::io::Error) -> String {
    format!("cannot run `{}`: {error}", shown(command))
}

pub(crate) fn read(file: &Path) -> Result<Vec<u8>> {
    fs::read(file).map_err(|error| format!("{}: {error}", file.display()))
}

pub(crate) fn read_text(file: &Path) -> Result<String> {
    fs::read_to_string(file).map_err(|error| format!("{}: {error}", file.display()))
}

/// Writes `file`, and creates its directory if necessary.
pub(crate) fn write(file: &Path, content: impl AsRef<[u8]>) -> Result {
    let made = file.parent().map_or(Ok(()), fs::create_dir_all);
    made.and_then(|()| fs::write(file, content)).map_err(|e| format!("{}: {e}", file.display()))
}

/// Writes `table` into a page of `docs/`, between the HTML comments that name the xtask `command`.
pub(crate) fn publish(page: &str, command: &str, table: &str) -> Result {
    let begins = format!("<!-- written by cargo xtask {command} -->");
    let ends = format!("<!-- end of what cargo xtask {command} writes -->");
    let page = root().join("docs").join(page);
    let text = read_text(&page)?;
    let parts = text
        .split_once(&begins)
        .and_then(|(before, rest)| Some((before, rest.split_once(&ends)?.1)));
    let Some((before, after)) = parts else {
        return Err(format!("{} has no place for the table: {begins}", page.display()));
    };
    write(&page, format!("{before}{begins}\n{}\n{ends}{after}", table.trim()))
}
