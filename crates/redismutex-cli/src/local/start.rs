//! The launcher of the private server: a hidden subcommand that detaches, spawns it and exits.

use crate::exit::{Failure, OTHER, UNAVAILABLE};
use crate::identity::current_exe;
use crate::process::procfs::numbers_in;
use redismutex::unstable::local::Launch;
use rustix::io::Errno;
use std::io;
use std::path::Path;
use std::process::{Command, Stdio};

const SUBCOMMAND: &str = "__serve";
const DESCRIPTOR_DIRECTORIES: [&str; 2] = ["/proc/self/fd", "/dev/fd"];
/// How many descriptors are closed if no directory lists them. `RLIMIT_NOFILE` is no use as the
/// bound, because in a container it may be a billion.
const UNLISTED_DESCRIPTORS: i32 = 65_536;
/// The launcher's exit code if a limit on processes keeps it from spawning the server.
const AT_PROCESS_LIMIT: u8 = OTHER;

/// Runs the launcher, and returns whether it succeeded.
pub(super) fn launch(launch: &Launch<'_>) -> io::Result<bool> {
    let run = |command: &mut Command| {
        command.arg(SUBCOMMAND).args(&launch.command).current_dir(launch.directory);
        command.env_clear().envs(launch.environment.iter().cloned()).stdin(Stdio::null());
        command.stdout(launch.log.try_clone()?).stderr(launch.log.try_clone()?);
        let error = match command.status() {
            Ok(status) if status.code() == Some(AT_PROCESS_LIMIT.into()) => Errno::AGAIN.into(),
            Ok(status) => return Ok(status.success()),
            Err(error) => error,
        };
        Err(io::Error::other(Failure::cannot_start("the private server", &error).message))
    };
    let Some((wrapper, arguments)) = launch.wrapper.split_first() else {
        return run(&mut Command::new(current_exe().map_err(|it| io::Error::other(it.message))?));
    };
    // `/proc/self/exe` cannot be passed here, because the wrapper would resolve it to itself.
    let wrapped = |exe| run(Command::new(wrapper).args(arguments).arg(exe));
    Ok(std::env::current_exe().and_then(wrapped).unwrap_or(false))
}

/// Runs `__serve` if this process was started with it, and returns `None` otherwise.
pub(crate) fn run_if_invoked() -> Option<u8> {
    let mut words = std::env::args_os().skip(1);
    if words.next()? != SUBCOMMAND {
        return None;
    }
    let program = words.next()?;
    // Signals to the caller's process group must not reach the server.
    let _ = nix::unistd::setsid();
    close_inherited(&[]);
    reset_limits();
    // This process exits at once, so the server is no longer a descendant of the caller.
    match Command::new(&program).args(words).spawn() {
        Ok(_) => Some(0),
        Err(error) if error.kind() == io::ErrorKind::WouldBlock => Some(AT_PROCESS_LIMIT),
        Err(error) => {
            let message = format!("{}: {error}", Path::new(&program).display());
            Some(Failure::new(UNAVAILABLE, message).report())
        }
    }
}

/// Lifts the limits as far as permitted: the shared server must not inherit one job's limits.
fn reset_limits() {
    use nix::sys::resource::{RLIM_INFINITY, Resource, getrlimit, setrlimit};
    let limits = [
        Resource::RLIMIT_AS,
        Resource::RLIMIT_CPU,
        Resource::RLIMIT_DATA,
        Resource::RLIMIT_FSIZE,
        Resource::RLIMIT_NOFILE,
    ];
    for limit in limits {
        let Ok((_, hard)) = getrlimit(limit) else { continue };
        // `RLIMIT_NOFILE` cannot be infinite.
        let is_unlimited = limit != Resource::RLIMIT_NOFILE
            && setrlimit(limit, RLIM_INFINITY, RLIM_INFINITY).is_ok();
        if !is_unlimited {
            let _ = setrlimit(limit, hard, hard);
        }
    }
    let _ = rustix::process::setpriority_process(None, 0);
    let _ = nix::sys::signal::SigSet::all().thread_unblock();
    nix::sys::stat::umask(nix::sys::stat::Mode::from_bits_truncate(0o077));
}

/// Closes inherited descriptors, so that this long-lived process keeps no pipe of the caller open.
/// Keeps the descriptors that the paths in `read` refer to, such as `/dev/fd/63`.
pub(crate) fn close_inherited(read: &[&Path]) {
    let number_of = |file: &&Path| {
        let number = DESCRIPTOR_DIRECTORIES.iter().find_map(|it| file.strip_prefix(it).ok());
        number?.to_str()?.parse().ok()
    };
    let kept: Vec<i32> = read.iter().filter_map(number_of).collect();
    // A true listing has the descriptor that reads it. A static /dev/fd has only 0, 1 and 2.
    let mut listings = DESCRIPTOR_DIRECTORIES.iter().map(|it| numbers_in(it).collect::<Vec<_>>());
    let numbers = listings.find(|numbers| numbers.iter().any(|number| *number > 2));
    let numbers = numbers.unwrap_or_else(|| (0..UNLISTED_DESCRIPTORS).collect());
    for number in numbers.into_iter().filter(|number| *number > 2 && !kept.contains(number)) {
        // Fails harmlessly for a descriptor that is not open.
        let _ = nix::unistd::close(number);
    }
}
