//! The events of a run, as text and as JSON.

use super::json::{KeyJson, millis, unix_ms};
use super::last_run::{self, Retry};
use super::lock_names::LockNames;
use crate::args::OnLost;
use crate::message::{LOST_PREFIX, NOT_RELEASED_PREFIX};
use crate::process::Refusal;
use crate::{env, signals, text};
use redismutex::LastRun;
use redismutex::blocking::Guard;
use serde_json::{Value, json};
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::process::ExitStatusExt as _;
use std::process::ExitStatus;
use std::time::{Duration, SystemTime};

/// Follows the message of every stop, because a script may hide such a command.
pub(crate) const REMOTE_JOB_NOTE: &str =
    " (work started through ssh or `docker exec` keeps running)";

/// Something that happened in a run or a wait, to be reported as a sentence or as JSON.
pub(crate) enum Event<'a> {
    Acquired {
        guard: &'a Guard,
        waited: Duration,
        quiet: bool,
    },
    /// The wait timed out, or `--nonblock` found the lock held.
    Busy {
        key: &'a OsStr,
        holder: Option<String>,
        /// Why a share could not join the holders.
        obstacle: Option<String>,
        /// Whether the wait met a long hold, a long queue or a key without expiry.
        cause: Option<String>,
        /// The rest of the lease, if one holder has the whole lock.
        lease_left: Option<Duration>,
        /// Whether this command has `--min-hold`, as the holder then probably has too.
        has_min_hold: bool,
        quiet: bool,
    },
    /// The server is unavailable, and `--on-unavailable run` starts the command.
    RunsWithoutLock {
        message: &'a str,
    },
    /// The run that is due has already been started, on this host or another.
    HadTurn {
        key: &'a OsStr,
        last: &'a LastRun,
        retry: Retry,
        next: SystemTime,
        quiet: bool,
    },
    /// No host started the run in time.
    Missed {
        key: &'a OsStr,
        due: SystemTime,
        next: SystemTime,
        quiet: bool,
    },
    RunFailed {
        exit_code: u8,
    },
    /// A problem that does not stop the run.
    Warning {
        message: &'a str,
    },
    /// This signal ended the wait for the lock.
    Interrupted {
        number: i32,
    },
    /// The lock was lost while the command was running.
    Lost {
        on_lost: OnLost,
        was_signalled: bool,
        reason: LossReason,
    },
    LostBeforeStart {
        reason: LossReason,
    },
    /// The loss was noticed only after the command had exited.
    LostBeforeExit {
        reason: LossReason,
    },
    /// A signal could not be sent to a process of the command.
    Refused {
        refusal: &'a Refusal,
    },
    Exited {
        status: ExitStatus,
    },
    /// The lock was released. With `--min-hold`, it stays held for `kept` more.
    Released {
        kept: Duration,
    },
    /// The release failed, so the lease will expire.
    NotReleased {
        message: &'a str,
    },
    /// The server is slow to store the exit code of a scheduled run.
    StillRecording,
    /// The exit code of a scheduled run could not be stored on the server.
    NotRecorded {
        exit_code: u8,
        message: &'a str,
    },
    /// An error ended the attempt.
    Failed {
        message: &'a str,
    },
    /// The last event of an attempt.
    Done {
        exit_code: u8,
    },
}

impl Event<'_> {
    /// Whether the event leaves this process without the lock that it wants.
    pub(super) fn is_setback(&self) -> bool {
        matches!(
            self,
            Self::Lost { .. }
                | Self::LostBeforeStart { .. }
                | Self::LostBeforeExit { .. }
                | Self::Failed { .. }
        )
    }

    /// The message printed by default. Routine events have none. A cause comes last, because it may
    /// end in a hint.
    pub(super) fn sentence(&self, locks: &LockNames) -> Option<String> {
        let keys = locks.keys();
        let is_hold = env::is_background_hold();
        match self {
            Self::Busy { key, holder, obstacle, cause, lease_left, has_min_hold, quiet: false } => {
                let holder = holder.as_deref().unwrap_or("someone else");
                let obstacle = obstacle.as_ref().map(|it| format!("{it}: ")).unwrap_or_default();
                let cause = cause.as_ref().map(|it| format!(". It {it}")).unwrap_or_default();
                let mut cause = format!("it is busy: {obstacle}held by {holder}{cause}");
                if let Some(left) = lease_left {
                    if *has_min_hold {
                        cause += ". With --min-hold, a holder may have finished";
                    }
                    cause += &format!(
                        ". The lock expires in {}, unless its holder still runs and renews it",
                        text::span(*left)
                    );
                }
                Some(not_acquired(&LockNames::of([key]), &cause))
            }
            Self::Acquired { quiet: false, .. } | Self::HadTurn { quiet: false, .. } => {
                self.detail(locks)
            }
            Self::Missed { due, next, quiet: false, .. } => Some(format!(
                "skipped {keys}: it is too late to start the run due at {} (see --max-late); the \
                 next is due at {}",
                text::time(*due),
                text::time(*next)
            )),
            Self::RunFailed { exit_code } => {
                Some(format!("the run of {keys} failed with exit code {exit_code}"))
            }
            Self::Interrupted { number } if !signals::is_deliberate_stop(*number) => {
                let hint = match signals::RELOAD_SIGNALS.contains(number) && !is_hold {
                    true => "; hint: to keep waiting, pass --signal-command-only",
                    false => "",
                };
                Some(self.detail(locks)? + hint)
            }
            Self::RunsWithoutLock { message } => Some(format!(
                "warning: could not acquire {locks}, so the command is running without the lock: \
                 {message}"
            )),
            Self::Warning { message } => Some(format!("warning: {message}")),
            Self::Lost { on_lost, was_signalled, reason } => {
                let outcome = match on_lost {
                    // The command is the holder, which reports on the script by itself.
                    _ if is_hold => "",
                    _ if !was_signalled => {
                        ", and not every process of the command could be signalled"
                    }
                    OnLost::Term => &format!(", so the command was sent SIGTERM{REMOTE_JOB_NOTE}"),
                    OnLost::Kill => &format!(", so the command was killed{REMOTE_JOB_NOTE}"),
                    OnLost::Warn => ", but the command keeps running without it",
                };
                Some(format!("{LOST_PREFIX} ({keys}){outcome}: {}", reason.sentence()))
            }
            Self::LostBeforeStart { reason } => {
                let when = if is_hold { "at once" } else { "before the command began" };
                Some(format!(
                    "{LOST_PREFIX} ({keys}) {when}, so {}: {}",
                    not_run(),
                    reason.sentence()
                ))
            }
            Self::LostBeforeExit { reason } => {
                let work = if is_hold { "the script" } else { "the command has ended, but" };
                Some(format!(
                    "{LOST_PREFIX} ({keys}) before its release; {work} might have run partly \
                     without it: {}",
                    reason.sentence()
                ))
            }
            Self::Refused { refusal } => Some(refusal_sentence(refusal)),
            Self::NotReleased { message } => {
                let outcome = if is_hold { "" } else { "the command has ended, and " };
                Some(format!(
                    "{NOT_RELEASED_PREFIX}: {outcome}{locks} will expire unless a release still \
                     arrives: {message}"
                ))
            }
            Self::StillRecording => Some(format!(
                "the command has ended; waiting for Redis to record the result of {keys}, at most \
                 until the lock expires"
            )),
            Self::NotRecorded { exit_code, message } => Some(format!(
                "could not record that the run of {keys} ended with exit code {exit_code}, so \
                 other hosts might treat it as failed: {message}"
            )),
            Self::Failed { message } => Some((*message).to_owned()),
            _ => None,
        }
    }

    /// The message printed with `--verbose`.
    pub(super) fn detail(&self, locks: &LockNames) -> Option<String> {
        match self {
            Self::Acquired { guard, waited, .. } => {
                let key = text::quoted(guard.key().as_bytes());
                let fence = guard.fence().map(|fence| format!(", fence {}", fence.0));
                let waited = text::span(*waited);
                Some(format!("acquired lock {key} after {waited}{}", fence.unwrap_or_default()))
            }
            Self::HadTurn { last, retry, .. } => {
                Some(format!("skipped {}: {}", locks.keys(), last_run::skip_reason(last, *retry)))
            }
            Self::Interrupted { number } => {
                let signal = signals::name(*number);
                // `lead` and `once --repeat` may have run the command before this wait.
                let outcome = if env::is_background_hold() {
                    not_run()
                } else {
                    "the command will not start"
                };
                Some(format!("{signal} ended the wait for {locks}, so {outcome}"))
            }
            Self::Exited { status } => Some(match (status.code(), status.signal()) {
                (None, Some(number)) => format!("{} ended the command", signals::name(number)),
                (code, _) => format!("the command ended with code {}", code.unwrap_or_default()),
            }),
            Self::Released { kept: Duration::ZERO } => Some(format!("released {locks}")),
            Self::Released { kept } => {
                let kept = text::span(*kept);
                Some(format!("{locks} will be free after {kept}, because of --min-hold"))
            }
            _ => None,
        }
    }

    pub(super) fn json(&self) -> Value {
        let mut object = self.json_without_key();
        let KeyJson { key, key_base64 } = KeyJson::of(match self {
            Self::Acquired { guard, .. } => guard.key().as_bytes(),
            Self::Busy { key, .. } | Self::HadTurn { key, .. } | Self::Missed { key, .. } => {
                key.as_bytes()
            }
            _ => return object,
        });
        object["key"] = key.into();
        object["key_base64"] = key_base64.into();
        object
    }

    fn json_without_key(&self) -> Value {
        match self {
            Self::Acquired { guard, waited, .. } => json!({
                "event": "acquired",
                "fence": guard.fence().map(|fence| fence.0),
                "waited_ms": millis(*waited),
                "left_ms": millis(guard.remaining()),
            }),
            Self::Busy { holder, .. } => json!({"event": "busy", "holder": holder}),
            Self::HadTurn { last, next, .. } => json!({
                "event": "had_turn",
                "last_run": last_run::LastRunJson::of(last),
                "next_time_ms": unix_ms(*next),
            }),
            Self::Missed { due, next, .. } => json!({
                "event": "missed",
                "due_time_ms": unix_ms(*due),
                "next_time_ms": unix_ms(*next),
            }),
            // No JSON is needed, because the events `exited` and `done` carry the exit code.
            Self::RunFailed { .. } => Value::Null,
            // A program sees this wait as the time after the event `exited`.
            Self::StillRecording => Value::Null,
            Self::RunsWithoutLock { message } => {
                json!({"event": "without_lock", "message": message})
            }
            Self::Warning { message } => json!({"event": "warning", "message": message}),
            Self::Interrupted { number } => json!({"event": "interrupted", "signal": number}),
            Self::Lost { reason, .. }
            | Self::LostBeforeStart { reason }
            | Self::LostBeforeExit { reason } => {
                json!({"event": "lost", "reason": reason.name(), "message": reason.sentence()})
            }
            Self::Refused { refusal } => json!({
                "event": "refused",
                "signal": refusal.signal,
                "pid": refusal.pid,
                "message": refusal_sentence(refusal),
            }),
            Self::Exited { status } => {
                json!({"event": "exited", "code": status.code(), "signal": status.signal()})
            }
            Self::Released { kept } => json!({"event": "released", "kept_ms": millis(*kept)}),
            Self::NotReleased { message } => {
                json!({"event": "release_failed", "message": message})
            }
            Self::NotRecorded { message, .. } => {
                json!({"event": "note_failed", "message": message})
            }
            Self::Failed { message } => json!({"event": "failed", "message": message}),
            Self::Done { exit_code } => json!({"event": "done", "exit_code": exit_code}),
        }
    }
}

/// The message of an acquisition that is given up.
pub(crate) fn not_acquired(locks: &LockNames, cause: &str) -> String {
    format!("could not acquire {locks}, so {}: {cause}", not_run())
}

/// The consequence of a failed acquisition. After a failed `hold`, the script may go on.
fn not_run() -> &'static str {
    if env::is_background_hold() { "`hold` failed" } else { "the command did not run" }
}

/// Names the process, the error of `kill`, and the remedy.
pub(crate) fn refusal_sentence(refusal: &Refusal) -> String {
    let remedy = match refusal.error {
        nix::Error::EPERM => {
            ". It is another user's process, and might keep running; hint: to stop such a job, \
             start redismutex as that user, as in `sudo redismutex run`"
        }
        _ => "",
    };
    let signal = signals::name(refusal.signal);
    let target = refusal_target(refusal);
    format!("{signal} could not be sent to {target}: {}{remedy}", refusal.error.desc())
}

pub(crate) fn refusal_target(Refusal { pid, name, .. }: &Refusal) -> String {
    match pid {
        ..0 => format!("process group {}", -pid),
        _ if name.is_empty() => format!("process {pid}"),
        _ => format!("process {pid} ({})", text::clean(name)),
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum LossReason {
    /// The lock was held for as long as `--max-hold` allows.
    MaxHold(Duration),
    /// The key was deleted, or belongs to the named holder now. `key` is set only with `--also`.
    Taken { key: Option<String>, holder: Option<String> },
    /// This process was stopped, or the machine slept, so the lease was not renewed.
    Stopped,
    /// Renewal failed, with this error if there was one.
    NotRenewed(Option<String>),
}

impl LossReason {
    fn name(&self) -> &'static str {
        match self {
            Self::MaxHold(_) => "max_hold",
            Self::Taken { .. } => "taken",
            Self::Stopped => "stopped",
            Self::NotRenewed(_) => "not_renewed",
        }
    }

    fn sentence(&self) -> String {
        match self {
            Self::MaxHold(most) => {
                format!("it was held for all of --max-hold ({})", text::span(*most))
            }
            Self::Taken { key, holder: Some(holder) } => {
                format!(
                    "{} was taken away (deleted, overwritten, evicted or lost by Redis), and is \
                     held by {holder}",
                    key.as_deref().unwrap_or("it")
                )
            }
            Self::Taken { key, holder: None } => {
                format!(
                    "{} was deleted, or released by force, or Redis evicted or lost it",
                    key.as_deref().unwrap_or("its key")
                )
            }
            Self::Stopped => {
                "redismutex was stopped for longer than the lease, or the machine slept".to_owned()
            }
            Self::NotRenewed(Some(why)) => format!("it could not be renewed: {why}"),
            Self::NotRenewed(None) => {
                "it could not be renewed: the server did not answer in time".to_owned()
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn losses_and_failed_releases_begin_with_the_prefixes_that_release_reads() {
        let reason = || LossReason::Stopped;
        let lost = Event::Lost { on_lost: OnLost::Term, was_signalled: true, reason: reason() };
        for (event, prefix) in [
            (lost, LOST_PREFIX),
            (Event::LostBeforeStart { reason: reason() }, LOST_PREFIX),
            (Event::LostBeforeExit { reason: reason() }, LOST_PREFIX),
            (Event::NotReleased { message: "no reply" }, NOT_RELEASED_PREFIX),
        ] {
            let sentence = event.sentence(&LockNames::of(["k"])).unwrap();
            assert!(sentence.starts_with(prefix) && sentence.contains("\"k\""), "{sentence}");
        }
    }
}
