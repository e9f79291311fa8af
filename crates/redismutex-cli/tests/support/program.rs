//! Commands that run the built `redismutex`, independently of the caller's environment.

use super::CommandOutput;
use std::path::Path;
use std::process::{Command, Stdio};

pub(crate) fn binary() -> &'static Path {
    Path::new(env!("CARGO_BIN_EXE_redismutex"))
}

/// The program, without the variables that choose a server or describe a terminal.
pub(crate) fn program(args: &[&str]) -> Command {
    let mut command = Command::new(binary());
    command.args(args).stdin(Stdio::null()).env("PATH", path_with_server());
    for name in [
        "REDISMUTEX_URL",
        "REDIS_URL",
        "REDISMUTEX_AFTER_RESTART",
        "NO_COLOR",
        "XDG_RUNTIME_DIR",
        "REDISMUTEX_LOCAL_DIR",
        "COLUMNS",
        "CRON_TZ",
    ] {
        command.env_remove(name);
    }
    command
}

/// `redismutex` with these arguments on this server.
pub(crate) fn program_at(url: &str, args: &[&str]) -> Command {
    let mut command = program(args);
    command.env("REDISMUTEX_URL", url);
    command
}

/// Runs the program to its end. Its output may have any length.
pub(crate) fn call(url: &str, args: &[&str]) -> CommandOutput {
    program_at(url, args).output().unwrap().into()
}

/// The `PATH` plus the directory of the test server, which may be a download. `--local` needs it.
pub(crate) fn path_with_server() -> String {
    let server = redismutex_testkit::Flavor::Any.find().expect("there is a server");
    format!("{}:{}", std::env::var("PATH").unwrap(), server.parent().unwrap().display())
}
