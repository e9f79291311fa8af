//! The user's command: its executable, arguments and environment.

use super::held::HeldLock;
use crate::args::RunArgs;
use crate::exit::{Failure, NOT_EXECUTABLE, NOT_FOUND};
use crate::shell_line::SHELL;
use crate::{env, executable, hints, text};
use std::ffi::{OsStr, OsString};
use std::io::{self, ErrorKind};
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;
use std::time::SystemTime;

/// The user's command, with the executable file that was found for it.
pub(crate) struct Program {
    /// `argv[0]`.
    pub(crate) name: OsString,
    pub(crate) file: PathBuf,
    pub(crate) args: Vec<OsString>,
}

/// Maps a spawn error to the exit code that a shell would use, unless a limit of this host is why.
pub(super) fn not_started(name: &OsStr, error: &io::Error) -> Failure {
    if error.kind() == ErrorKind::WouldBlock {
        return Failure::cannot_start("the command", error);
    }
    let code = if error.kind() == ErrorKind::NotFound { NOT_FOUND } else { NOT_EXECUTABLE };
    let cause = executable::missing_interpreter(name).unwrap_or_else(|| error.to_string());
    Failure::new(code, format!("{}: {cause}", text::clean(&name.to_string_lossy())))
}

impl Program {
    pub(crate) fn find(args: &RunArgs) -> Result<Self, Failure> {
        // In `run -- -KEY -- CMD`, clap consumes only the first `--`.
        let command = args.command.trim_prefix(&["--".into()]);
        let (name, rest) = match (&args.shell_command, command.split_first()) {
            (Some(line), _) => (SHELL.into(), vec!["-c".into(), line.clone()]),
            (None, Some((name, rest))) => (name.clone(), rest.to_vec()),
            (None, None) => return Err(Failure::usage("no command given")),
        };
        let file = executable::find(&name).map_err(|failure| {
            // The number of `-n 3` has become the key, or behind the key the command.
            let hint = [&args.key, &name].into_iter().find_map(|it| hints::limit(it.to_str()?));
            match hint {
                Some(hint) if args.busy.nonblock => {
                    Failure::new(failure.code, format!("{}. {hint}", failure.message))
                }
                _ => failure,
            }
        })?;
        Ok(Self { name, file, args: rest })
    }
}

/// The environment variables that tell the command about the lock and, for `once`, the due time.
pub(super) fn environment(args: &RunArgs, lock: &HeldLock) -> Vec<(&'static str, OsString)> {
    let guard_of = |key: &OsString| {
        let at = lock.guards().binary_search_by(|it| it.key().as_bytes().cmp(key.as_bytes()));
        lock.guards().get(at.ok()?)
    };
    let fence_of = |key: &OsString| Some(guard_of(key)?.fence()?.0.to_string());
    // The keys of a run have the same owner token, except that a quorum appends a later round.
    let token = guard_of(&args.key).unwrap_or(&lock.guards()[0]).value();
    let mut found = vec![
        (env::KEY, args.key.clone()),
        (env::VALUE, token.into()),
        (env::EXPIRES_AT, unix_time(SystemTime::now() + lock.lease().remaining()).into()),
    ];
    // Whole seconds are written without `.000`, because shell arithmetic has no fractions.
    let due = lock.due().map(|due| unix_time(due).trim_end_matches(".000").into());
    found.extend(due.map(|due| ("REDISMUTEX_DUE_AT", due)));
    // Set even if there is no fence, to hide the inherited fence of an outer lock.
    found.push((env::FENCE, fence_of(&args.key).unwrap_or_default().into()));
    let fences = args.keys().map(|key| fence_of(key).unwrap_or_else(|| "-".to_owned()));
    found.push((env::FENCES, fences.collect::<Vec<_>>().join(" ").into()));
    let mut outer = std::env::var_os(env::HELD).unwrap_or_default();
    if !outer.is_empty() {
        outer.push(" ");
    }
    for other in lock.guards().iter().map(|it| it.value()).filter(|it| *it != token) {
        outer.push(format!("{other} "));
    }
    outer.push(token);
    found.push((env::HELD, outer));
    found
}

/// Unix time in seconds with a fraction, which any language can compare with its own clock.
fn unix_time(time: SystemTime) -> String {
    let since = time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    format!("{}.{:03}", since.as_secs(), since.subsec_millis())
}
