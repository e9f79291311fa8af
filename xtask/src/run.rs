//! Running other programs, and where the workspace keeps its things.
//!
//! Knows processes and paths. Must not know why anything is run.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// A failure is a sentence for the person at the terminal; nothing else is done with it.
pub(crate) type Result<T = ()> = std::result::Result<T, String>;

/// The workspace's root.
pub(crate) fn root() -> PathBuf {
    // Cargo sets the variable when it runs us; the built-in path serves a binary that is run by
    // hand.
    let manifest = std::env::var_os("CARGO_MANIFEST_DIR")
        .map_or_else(|| PathBuf::from(env!("CARGO_MANIFEST_DIR")), PathBuf::from);
    manifest.parent().map_or(manifest.clone(), Path::to_path_buf)
}

/// The repository's URL from the workspace's `Cargo.toml`; `None` until it is published.
pub(crate) fn repository() -> Option<&'static str> {
    Some(env!("CARGO_PKG_REPOSITORY")).filter(|url| !url.is_empty())
}

/// Where cargo puts what it builds, us among it: users may have chosen another place.
pub(crate) fn built() -> Result<PathBuf> {
    let us = std::env::current_exe()
        .map_err(|error| format!("cannot find the target directory: {error}"))?;
    Ok(us.parent().and_then(Path::parent).unwrap_or(Path::new("target")).to_owned())
}

/// A program to be run at the workspace's root.
pub(crate) fn program(name: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(name);
    command.current_dir(root());
    command
}

/// The cargo that runs us. What it told us about ourselves is kept from it: some build scripts run
/// again when that changes, and half of the workspace would be built anew.
pub(crate) fn cargo() -> Command {
    let mut cargo = program(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    for (name, _) in std::env::vars_os() {
        let text = name.to_string_lossy();
        if text.starts_with("CARGO_PKG_") || text.starts_with("CARGO_MANIFEST_") {
            cargo.env_remove(&name);
        }
    }
    cargo
}

/// The command line as a person would type it.
pub(crate) fn shown(command: &Command) -> String {
    let name = Path::new(command.get_program()).file_name().unwrap_or(command.get_program());
    let words = std::iter::once(name).chain(command.get_args());
    words.map(|word| word.to_string_lossy()).collect::<Vec<_>>().join(" ")
}

/// Runs it with its output on ours.
pub(crate) fn run(command: &mut Command) -> Result {
    let status = command.status().map_err(|e| cannot_start(command, &e))?;
    if status.success() {
        return Ok(());
    }
    Err(format!("`{}` failed ({status})", shown(command)))
}

/// Runs it silently and returns what it wrote; on failure the last line of its complaint is the
/// reason.
pub(crate) fn quietly(command: &mut Command) -> Result<String> {
    let output = command.stdin(Stdio::null()).output().map_err(|e| cannot_start(command, &e))?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    let complaint = String::from_utf8_lossy(&output.stderr);
    let reason =
        complaint.lines().rfind(|line| !line.trim().is_empty()).unwrap_or("no reason given");
    Err(format!("`{}` failed: {}", shown(command), reason.trim()))
}

/// Runs it silently and returns all that it wrote, whether it succeeded or not.
pub(crate) fn output(command: &mut Command) -> Result<String> {
    let output = command.stdin(Stdio::null()).output().map_err(|e| cannot_start(command, &e))?;
    let (out, complaint) = (output.stdout, output.stderr);
    Ok([out, complaint].map(|text| String::from_utf8_lossy(&text).into_owned()).concat())
}

/// Where a program is on PATH.
pub(crate) fn on_path(name: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH")?;
    std::env::split_paths(&path).map(|dir| dir.join(name)).find(|file| is_executable(file))
}

/// Whether it is a file that can be run.
pub(crate) fn is_executable(file: &Path) -> bool {
    use std::os::unix::fs::PermissionsExt as _;
    file.metadata().is_ok_and(|meta| meta.is_file() && meta.permissions().mode() & 0o111 != 0)
}

fn cannot_start(command: &Command, error: &std::io::Error) -> String {
    format!("cannot run `{}`: {error}", shown(command))
}

/// Writes a table into a page of `docs/`, in the place of the last one that the command wrote.
pub(crate) fn publish(page: &str, command: &str, table: &str) -> Result {
    let begins = format!("<!-- written by cargo xtask {command} -->");
    let ends = format!("<!-- end of what cargo xtask {command} writes -->");
    let page = root().join("docs").join(page);
    let failed = |error| format!("{}: {error}", page.display());
    let text = std::fs::read_to_string(&page).map_err(failed)?;
    let parts = text
        .split_once(&begins)
        .and_then(|(before, rest)| Some((before, rest.split_once(&ends)?.1)));
    let Some((before, after)) = parts else {
        return Err(format!("{} has no place for the table: {begins}", page.display()));
    };
    let text = format!("{before}{begins}\n{}\n{ends}{after}", table.trim());
    std::fs::write(&page, text).map_err(failed)
}
