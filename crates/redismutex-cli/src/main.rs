//! `redismutex`: runs any program under a lock on Redis or Valkey, and inspects locks.

mod args;
mod container_client;
mod env;
mod executable;
mod exit;
mod fd_passing;
mod hints;
mod hold;
mod identity;
mod local;
mod login_hint;
mod message;
mod parse;
mod process;
mod relay;
mod releases;
mod report;
mod run;
mod server;
mod shell_line;
mod signals;
mod text;
mod tools;
mod unstoppable;

use args::{Command, RunArgs};
use redismutex::unstable::{set_refusal_handler, set_refused_login_handler};
use std::process::ExitCode;
use std::time::Instant;

fn main() -> ExitCode {
    signals::pid_one::arm();
    // Hidden subcommands run without clap, because building its parser would delay every command.
    let code = run::guardian::run_if_invoked()
        .or_else(hold::run_if_invoked)
        .or_else(local::run_if_invoked)
        .or_else(server::password_command::run_if_invoked)
        .unwrap_or_else(|| dispatch(parse::command()));
    releases::await_all();
    exit::finish(code)
}

fn dispatch(command: Command) -> u8 {
    local::set_warning_style(&command);
    // The background run of `redismutex hold` has the same arguments, and must not warn again.
    if !env::is_background_hold() {
        warn_of_arguments(&command);
    }
    print_library_warnings(&command);
    fetch_first_login(&command);
    let outcome = match command {
        Command::Run(args) => return run::run(&args),
        Command::Once(args) => return run::once(&args),
        Command::Lead(args) => run::lead(&args),
        Command::Hold(args) => hold::hold(&args),
        Command::Ls(args) => tools::ls::run(&args),
        Command::Inspect(args) => tools::inspect::run(&args),
        Command::Wait(args) => tools::wait::run(&args),
        Command::Release(args) => tools::release::run(&args),
        Command::Pause(args) => tools::pause::run(&args),
        Command::Doctor(args) => tools::doctor::run(&args),
        #[cfg(feature = "top")]
        Command::Top(args) => tools::top::run(&args),
        Command::Exporter(args) => tools::exporter::run(&args),
        Command::Local(args) => local::run(&args),
        Command::Completions(args) => tools::completions::run(&args),
        Command::Man(args) => tools::man::run(&args),
        Command::Keys(args) => tools::completions::keys(&args),
        #[cfg(feature = "pictures")]
        Command::Pictures(args) => tools::pictures::run(&args),
    };
    outcome.unwrap_or_else(|failure| failure.report())
}

fn warn_of_arguments(command: &Command) {
    // `doctor` reports the flaws of a quorum in its own rows.
    let servers = if matches!(command, Command::Doctor(_)) { None } else { command.server() };
    let job = command.job();
    let warnings = [
        command.key_warning(),
        servers.and_then(server::protection_warning),
        job.and_then(|job| executable::crlf_warning(job.command.first()?)),
        job.and_then(container_client::warning),
        unstoppable::warning(command),
    ];
    for warning in warnings.into_iter().flatten() {
        report::warn(&warning, command.has_json_errors());
    }
}

/// From now on, prints the library's warnings about refused commands and refused logins.
fn print_library_warnings(command: &Command) {
    let json = command.has_json_errors();
    if matches!(command, Command::Run(_) | Command::Once(_) | Command::Lead(_) | Command::Hold(_)) {
        let is_verbose = command.is_verbose();
        set_refusal_handler(move |warning| {
            // Some proxies hide the replication id. Cron would mail that after every healthy run.
            if is_verbose || !warning.lacks_history() {
                report::queue_warning(&warning.message, json);
            }
        });
        set_refused_login_handler(move |warning| report::queue_warning(warning, json));
    } else if command.server().is_some() && !matches!(command, Command::Doctor(_)) {
        // These commands renew no lease, so their warning may block.
        set_refused_login_handler(move |warning| report::warn(warning, json));
    }
}

/// Runs `--password-command` before any wait begins, and while a signal still ends the process.
fn fetch_first_login(command: &Command) {
    let connects_here = !matches!(command, Command::Hold(_)) || env::is_background_hold();
    if connects_here && let Some(args) = command.server() {
        if command.job().is_some_and(|job| job.signal_command_only) {
            // The run calls this again, and reports a failure.
            let _ = signals::survive_reloads();
        }
        let began = Instant::now();
        server::fetch_login_ahead(args);
        if command.job().is_some_and(RunArgs::is_optional) {
            server::password_command::forget_if_timed_out(began);
        }
    }
}
