//! Reports a run or a wait: sentences for people, JSON for programs.
//!
//! The only writer of standard error and of the status descriptor, so that messages do not break
//! the status line of a wait. Writes no owner tokens and no passwords.

mod descriptor;
pub(crate) mod json;
pub(crate) mod last_run;
mod voice;
pub(crate) mod wait_line;

use crate::exit::Failure;
use crate::run::loss::Reason;
use crate::{args::OnLost, signals, text};
use json::{Key, harmless};
use redismutex::LastRun;
use redismutex::blocking::Guard;
use serde_json::{Value, json};
use std::ffi::OsStr;
use std::io::{self, Write as _};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::process::ExitStatusExt as _;
use std::process::ExitStatus;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant, SystemTime};
use voice::BackgroundWriter;
use wait_line::Line;

/// In a log, the same holder is worth a new line this often.
const REPEAT_INTERVAL: Duration = Duration::from_secs(60);
/// How long a reader may keep us from starting the command, whose output comes after the line of
/// the wait.
const WRITE_TIMEOUT_AT_START: Duration = Duration::from_millis(100);
/// How long a reader may keep us from ending. The lock is free by then.
const WRITE_TIMEOUT_AT_END: Duration = Duration::from_secs(1);

/// Something worth saying.
pub(crate) enum Event<'a> {
    Acquired {
        guard: &'a Guard,
        waited: Duration,
    },
    Busy {
        key: &'a OsStr,
        holder: Option<String>,
        quiet: bool,
    },
    /// The run that is due had its turn, here or elsewhere.
    HadTurn {
        key: &'a OsStr,
        last: &'a LastRun,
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
    /// A run of `once --repeat`.
    RunFailed {
        key: &'a OsStr,
        exit_code: u8,
    },
    Warning {
        message: &'a str,
    },
    Interrupted {
        number: i32,
    },
    Lost {
        on_lost: OnLost,
        told: bool,
        reason: Reason,
    },
    /// Before the command began.
    TooLate {
        reason: Reason,
    },
    /// After the command ended.
    LostLate {
        reason: Reason,
    },
    Refused {
        number: i32,
    },
    Exited {
        status: ExitStatus,
    },
    Released {
        kept: Duration,
    },
    NotReleased {
        message: &'a str,
    },
    /// How the run of a period went.
    NotNoted {
        message: &'a str,
    },
    Failed {
        message: &'a str,
    },
    Done {
        exit_code: u8,
    },
}

impl Event<'_> {
    /// For people: only what they would not expect.
    fn sentence(&self) -> Option<String> {
        match self {
            Self::Busy { key, holder, quiet: false } => {
                let key = text::clean(&key.to_string_lossy());
                let holder = holder.as_deref().unwrap_or("someone else");
                Some(format!("{key} is busy: held by {holder}"))
            }
            Self::HadTurn { quiet: false, .. } => self.detail(),
            Self::Missed { key, due, next, quiet: false } => Some(format!(
                "{}: skipped the run due at {}: it is too late to start (see --max-late). The next \
                 is due at {}",
                text::clean_key(key.as_bytes()),
                text::time(*due),
                text::time(*next)
            )),
            Self::RunFailed { key, exit_code } => {
                let key = text::clean_key(key.as_bytes());
                Some(format!("{key}: the run failed with exit code {exit_code}"))
            }
            Self::Warning { message } => Some(format!("warning: {message}")),
            Self::Lost { on_lost, told, reason } => {
                let done = match on_lost {
                    _ if !told => {
                        "the command runs on: it is another user's process, and only that user can end it"
                    }
                    OnLost::Term => "the command was told to end",
                    OnLost::Kill => "the command was killed",
                    OnLost::Warn => "the command runs on without it",
                };
                Some(format!("the lock was lost: {}: {done}", reason.sentence()))
            }
            Self::TooLate { reason } => {
                Some(format!("the lock was lost before the command began: {}", reason.sentence()))
            }
            Self::LostLate { reason } => {
                Some(format!("the lock was lost before the command ended: {}", reason.sentence()))
            }
            Self::Refused { number } => Some(format!(
                "{} did not reach the command: it is another user's process, and only that user can end it",
                signals::name(*number)
            )),
            Self::NotReleased { message } => {
                Some(format!("not released: the lock is free when its lease ends: {message}"))
            }
            Self::NotNoted { message } => Some(format!(
                "the server does not know how the run ended, so others may treat it as failed: {message}"
            )),
            Self::Failed { message } => Some((*message).to_owned()),
            _ => None,
        }
    }

    /// For people who want to know it all.
    fn detail(&self) -> Option<String> {
        match self {
            Self::Acquired { guard, waited } => {
                let key = text::clean_key(guard.key().as_bytes());
                let fence = guard.fence().map(|fence| format!(", fence {}", fence.0));
                let waited = text::span(*waited);
                Some(format!("acquired {key} after {waited}{}", fence.unwrap_or_default()))
            }
            Self::HadTurn { key, last, .. } => {
                let key = text::clean_key(key.as_bytes());
                Some(format!("{key} had its turn: {}", last_run::sentence(last)))
            }
            Self::Interrupted { number } => {
                Some(format!("{} ended the wait", signals::name(*number)))
            }
            Self::Exited { status } => Some(match (status.code(), status.signal()) {
                (None, Some(number)) => format!("{} ended the command", signals::name(number)),
                (code, _) => format!("the command ended with code {}", code.unwrap_or_default()),
            }),
            Self::Released { kept: Duration::ZERO } => Some("released".to_owned()),
            Self::Released { kept } => {
                Some(format!("the lock is free after {}, by --min-hold", text::span(*kept)))
            }
            _ => None,
        }
    }

    fn json(&self) -> Value {
        match self {
            Self::Acquired { guard, waited } => {
                let Key { key, key_base64 } = Key::of(guard.key().as_bytes());
                json!({
                    "event": "acquired",
                    "key": key,
                    "key_base64": key_base64,
                    "fence": guard.fence().map(|fence| fence.0),
                    "waited_ms": millis(*waited),
                    "left_ms": millis(guard.remaining()),
                })
            }
            Self::Busy { key, holder, .. } => {
                let Key { key, key_base64 } = Key::of(key.as_bytes());
                json!({"event": "busy", "key": key, "key_base64": key_base64, "holder": holder})
            }
            Self::HadTurn { key, last, next, .. } => {
                let Key { key, key_base64 } = Key::of(key.as_bytes());
                json!({
                    "event": "had_turn",
                    "key": key,
                    "key_base64": key_base64,
                    "last_run": last_run::Told::of(last),
                    "next_time_ms": last_run::unix_ms(*next),
                })
            }
            Self::Missed { key, due, next, .. } => {
                let Key { key, key_base64 } = Key::of(key.as_bytes());
                json!({
                    "event": "missed",
                    "key": key,
                    "key_base64": key_base64,
                    "due_time_ms": last_run::unix_ms(*due),
                    "next_time_ms": last_run::unix_ms(*next),
                })
            }
            // `exited` and `done` have the exit code.
            Self::RunFailed { .. } => Value::Null,
            Self::Warning { message } => json!({"event": "warning", "message": message}),
            Self::Interrupted { number } => json!({"event": "interrupted", "signal": number}),
            Self::Lost { reason, .. } | Self::TooLate { reason } | Self::LostLate { reason } => {
                reason.json()
            }
            Self::Refused { number } => json!({"event": "refused", "signal": number}),
            Self::Exited { status } => {
                json!({"event": "exited", "code": status.code(), "signal": status.signal()})
            }
            Self::Released { kept } => json!({"event": "released", "kept_ms": millis(*kept)}),
            Self::NotReleased { message } => {
                json!({"event": "release_failed", "message": message})
            }
            Self::NotNoted { message } => json!({"event": "note_failed", "message": message}),
            Self::Failed { message } => json!({"event": "failed", "message": message}),
            Self::Done { exit_code } => json!({"event": "done", "exit_code": exit_code}),
        }
    }
}

/// Prints a warning before there is a [`Report`].
pub(crate) fn warn(message: &str, json: bool) {
    let event = Event::Warning { message };
    let line = match json {
        true => harmless(&event.json().to_string()),
        false => format!("redismutex: {}", event.sentence().unwrap_or_default()),
    };
    let _ = writeln!(io::stderr(), "{line}");
}

fn millis(span: Duration) -> u64 {
    u64::try_from(span.as_millis()).unwrap_or(u64::MAX)
}

struct State {
    json: bool,
    verbose: bool,
    errors: BackgroundWriter,
    status: Option<BackgroundWriter>,
    is_interactive: bool,
    /// The moving line is on the screen.
    drawn: bool,
    /// What the last line was about, and when.
    told: Option<(String, Instant)>,
    waits: bool,
}

/// Where it is said. Clones say it in the same place.
#[derive(Clone)]
pub(crate) struct Report(Arc<Mutex<State>>);

impl Report {
    pub(crate) fn open(json: bool, status_fd: Option<u32>, verbose: bool) -> Result<Self, Failure> {
        let status = status_fd.map(descriptor::open).transpose()?.map(BackgroundWriter::new);
        let errors = BackgroundWriter::new(Box::new(io::stderr()));
        let is_interactive = !json && text::is_interactive(&io::stderr());
        let (drawn, told, waits) = (false, None, true);
        let state = State { json, verbose, errors, status, is_interactive, drawn, told, waits };
        Ok(Self(Arc::new(Mutex::new(state))))
    }

    pub(crate) fn say(&self, event: &Event<'_>) {
        let mut state = self.state();
        state.erase();
        state.machine(&event.json());
        if state.json {
            return;
        }
        let detail = || event.detail().filter(|_| state.verbose);
        if let Some(sentence) = event.sentence().or_else(detail) {
            state.print_error(&sentence);
        }
    }

    /// Waits until all of it is said, or nobody has read for a while.
    pub(crate) fn finish(&self) {
        self.state().finish();
    }

    /// Shows the line of a wait; `false` once the wait is over.
    pub(crate) fn waiting(&self, line: &Line) -> bool {
        let mut state = self.state();
        if state.waits {
            state.show(line);
        }
        state.waits
    }

    /// Takes the line away.
    pub(crate) fn end_waiting(&self) {
        let mut state = self.state();
        state.waits = false;
        if state.erase() {
            state.errors.wait(WRITE_TIMEOUT_AT_START);
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for State {
    fn drop(&mut self) {
        self.finish();
    }
}

impl State {
    fn finish(&mut self) {
        for voice in self.status.iter_mut().chain([&mut self.errors]) {
            voice.finish(WRITE_TIMEOUT_AT_END);
        }
    }

    fn show(&mut self, line: &Line) {
        let fresh = |(without_times, when): &(String, Instant)| {
            *without_times == line.without_times && when.elapsed() < REPEAT_INTERVAL
        };
        let is_new = !self.told.as_ref().is_some_and(fresh);
        if is_new {
            self.told = Some((line.without_times.clone(), Instant::now()));
            self.tell(line);
        }
        if self.is_interactive {
            self.drawn = true;
            // Cut at the edge, not wrapped: a line that wrapped could not be taken back.
            let text = line.text(columns());
            self.errors.say(format!("\r\x1b[?7l\x1b[2m{text}\x1b[0m\x1b[K\x1b[?7h"));
        } else if is_new && !self.json {
            self.print_error(&line.text(usize::MAX));
        }
    }

    /// Programs are told whether or not a person looks on.
    fn tell(&mut self, line: &Line) {
        // They may be told on the very terminal.
        self.erase();
        let Line { holder, place, waiting, trouble, .. } = line;
        self.machine(&json!({
            "event": "waiting",
            "holder": holder,
            "place": place,
            "waiting": waiting,
            "message": trouble,
        }));
    }

    /// Returns whether there was a line.
    fn erase(&mut self) -> bool {
        let drawn = std::mem::take(&mut self.drawn);
        if drawn {
            self.errors.say("\r\x1b[K".to_owned());
        }
        drawn
    }

    fn machine(&mut self, object: &Value) {
        if object.is_null() {
            return;
        }
        let line = harmless(&object.to_string()) + "\n";
        if let Some(status) = &mut self.status {
            status.say(line.clone());
        }
        if self.json {
            self.errors.say(line);
        }
    }

    fn print_error(&mut self, sentence: &str) {
        self.errors.say(format!("redismutex: {sentence}\n"));
    }
}

/// The width of the terminal.
fn columns() -> usize {
    let size = rustix::termios::tcgetwinsize(io::stderr()).ok();
    size.map(|size| size.ws_col.into()).filter(|columns| *columns > 0).unwrap_or(80)
}
