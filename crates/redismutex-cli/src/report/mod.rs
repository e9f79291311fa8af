//! Reports a run or a wait, as text and as JSON.
//!
//! This is the only writer of standard error and of the status descriptor, so that messages do not
//! break the status line. It writes no owner tokens and no passwords.

mod descriptor;
mod event;
pub(crate) mod holders;
pub(crate) mod json;
pub(crate) mod last_run;
mod lock_names;
pub(crate) mod pause;
pub(crate) mod trouble;
pub(crate) mod wait_status;
mod writer;

pub(crate) use event::{
    Event, LossReason, REMOTE_JOB_NOTE, not_acquired, refusal_sentence, refusal_target,
};
pub(crate) use lock_names::LockNames;

use crate::args::RunArgs;
use crate::exit::Failure;
use crate::{message, text};
use json::escape_controls;
use redismutex_core::sync::{Mutex, lock};
use serde_json::{Value, json};
use std::io::{self, Write as _};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use wait_status::{ServerHealth, WaitState, WaitStatus};
use writer::BackgroundWriter;

/// Without a terminal, an unchanged status is logged again at this interval.
const REPEAT_INTERVAL: Duration = Duration::from_secs(60);
/// The longest that erasing the status line may delay the start of the command.
const WRITE_TIMEOUT_AT_START: Duration = Duration::from_millis(100);
/// How long a slow reader may delay the exit.
pub(crate) const WRITE_TIMEOUT_AT_END: Duration = Duration::from_secs(1);
const AVAILABLE_AGAIN: &str = "the server is available again for";

/// Belongs to the process, because each attempt of `lead` has a new [`Reporter`] but the same log.
static HAS_LOGGED_SETBACK: AtomicBool = AtomicBool::new(false);
/// Whether the log has the start of an outage, but not yet its end.
static HAS_LOGGED_OUTAGE: AtomicBool = AtomicBool::new(false);

/// Notes that an outage is being logged. Its end is then logged too, even with `--quiet`.
pub(crate) fn note_logged_outage() {
    HAS_LOGGED_OUTAGE.store(true, Ordering::Relaxed);
}

/// Whether a wait, a loss or a failure was logged since the last call. An acquisition is then
/// logged too, or the log would still say that this process has no lock.
pub(crate) fn take_logged_setback() -> bool {
    HAS_LOGGED_SETBACK.swap(false, Ordering::Relaxed)
}

/// Prints a warning straight to standard error, for callers without a [`Reporter`].
pub(crate) fn warn(message: &str, json: bool) {
    let _ = io::stderr().write_all(warning_line(message, json).as_bytes());
}

/// Like [`warn`], but never blocks. [`Reporter::finish`] waits until the warning is written.
pub(crate) fn queue_warning(message: &str, json: bool) {
    BackgroundWriter::stderr().emit(warning_line(message, json));
}

fn warning_line(message: &str, json: bool) -> String {
    let event = Event::Warning { message };
    match json {
        true => escape_controls(&event.json().to_string()) + "\n",
        false => message::line(&event.sentence(&LockNames::default()).unwrap_or_default()),
    }
}

/// The outputs of a [`Reporter`], and the state of the status line that is shown during a wait.
/// Lines go to the writers' threads under this state's mutex, which keeps them in order. Those
/// threads lock no mutex of ours.
struct ReporterState {
    json: bool,
    verbose: bool,
    errors: BackgroundWriter,
    /// The descriptor of `--status-fd`, which gets the events as JSON.
    status: Option<BackgroundWriter>,
    is_interactive: bool,
    /// Whether the status line is on the screen.
    drawn: bool,
    /// The last status that was logged, without its times, and when it was logged.
    last_status: Option<(WaitState, Instant)>,
    is_waiting: bool,
}

/// A shared handle to standard error and the status descriptor.
#[derive(Clone)]
pub(crate) struct Reporter {
    state: Arc<Mutex<ReporterState>>,
    locks: LockNames,
}

impl Reporter {
    pub(crate) fn open(json: bool, status_fd: Option<u32>, verbose: bool) -> Result<Self, Failure> {
        let status = status_fd.map(descriptor::open).transpose()?.map(BackgroundWriter::new);
        let errors = BackgroundWriter::stderr();
        let is_interactive = !json && text::is_interactive(&io::stderr());
        let drawn = false;
        let last_status = None;
        let is_waiting = true;
        let state = ReporterState {
            json,
            verbose,
            errors,
            status,
            is_interactive,
            drawn,
            last_status,
            is_waiting,
        };
        Ok(Self { state: Arc::new(Mutex::new(state)), locks: LockNames::default() })
    }

    /// A reporter whose messages name the locks of this run.
    pub(crate) fn for_run(args: &RunArgs) -> Result<Self, Failure> {
        let report = Self::open(args.json, args.status_fd, args.verbose)?;
        Ok(Self { locks: LockNames::of(args.keys()), ..report })
    }

    pub(crate) fn locks(&self) -> &LockNames {
        &self.locks
    }

    /// Logs the end of an outage, if its start was logged.
    pub(crate) fn end_outage(&self) {
        lock(&self.state).end_outage(&format!("{AVAILABLE_AGAIN} {}", self.locks));
    }

    /// Like [`Self::end_outage`], when only the connection is known to work.
    pub(crate) fn end_connection_outage(&self) {
        let sentence = format!("connected to the server, and asking for {} again", self.locks);
        lock(&self.state).end_outage(&sentence);
    }

    pub(crate) fn emit(&self, event: &Event<'_>) {
        // An event may read its lease, which has a mutex of its own.
        let object = event.json();
        let sentence = event.sentence(&self.locks);
        let detail = event.detail(&self.locks);
        let mut state = lock(&self.state);
        state.erase();
        state.emit_json(&object);
        if state.json {
            return;
        }
        if event.is_setback() {
            HAS_LOGGED_SETBACK.store(true, Ordering::Relaxed);
        }
        let detail = if state.verbose { detail } else { None };
        if let Some(sentence) = sentence.or(detail) {
            state.print_error(&sentence);
        }
    }

    /// Waits until all output is written, or the write times out.
    pub(crate) fn finish(&self) {
        lock(&self.state).finish();
    }

    /// Shows the status line. Returns `false` once the wait is over.
    pub(crate) fn waiting(&self, line: &WaitStatus) -> bool {
        let mut state = lock(&self.state);
        if state.is_waiting {
            state.show(line);
        }
        state.is_waiting
    }

    /// Whether the wait goes on, and neither a terminal nor a reader of JSON follows it.
    pub(crate) fn only_logs_the_wait(&self) -> bool {
        let state = lock(&self.state);
        state.is_waiting && !state.is_interactive && !state.json && state.status.is_none()
    }

    /// Erases the status line, and keeps it from being drawn again.
    pub(crate) fn end_waiting(&self) {
        let mut state = lock(&self.state);
        state.is_waiting = false;
        if state.erase() {
            state.errors.wait(WRITE_TIMEOUT_AT_START);
        }
    }
}

impl Drop for ReporterState {
    fn drop(&mut self) {
        self.finish();
    }
}

impl ReporterState {
    fn finish(&mut self) {
        for writer in self.status.iter_mut().chain([&mut self.errors]) {
            writer.finish(WRITE_TIMEOUT_AT_END);
        }
    }

    fn end_outage(&mut self, sentence: &str) {
        if HAS_LOGGED_OUTAGE.swap(false, Ordering::Relaxed) && !self.json {
            self.erase();
            self.print_error(sentence);
        }
    }

    fn show(&mut self, line: &WaitStatus) {
        if line.server == ServerHealth::Available {
            self.end_outage(&format!("{AVAILABLE_AGAIN} lock {}", line.key));
        }
        let fresh = |(state, when): &(WaitState, Instant)| {
            *state == line.state && when.elapsed() < REPEAT_INTERVAL
        };
        let is_new = !self.last_status.as_ref().is_some_and(fresh);
        if is_new {
            self.last_status = Some((line.state.clone(), Instant::now()));
            self.emit_waiting(line);
        }
        if self.is_interactive {
            self.drawn = true;
            // Turns auto-wrap off, because `\r` cannot erase a wrapped line.
            let text = line.text(columns());
            self.errors.emit(format!("\r\x1b[?7l\x1b[2m{text}\x1b[0m\x1b[K\x1b[?7h"));
        } else if is_new && !self.json && !line.is_explained {
            HAS_LOGGED_SETBACK.store(true, Ordering::Relaxed);
            if line.server == ServerHealth::Unavailable {
                note_logged_outage();
            }
            self.print_error(&line.text(usize::MAX));
        }
    }

    /// Emits the JSON event `waiting`, whether or not a status line is shown.
    fn emit_waiting(&mut self, line: &WaitStatus) {
        // Erase the status line first, because `--status-fd` may be the same terminal.
        self.erase();
        let WaitStatus { holder, place, waiting, error_text, .. } = line;
        self.emit_json(&json!({
            "event": "waiting",
            "holder": holder,
            "place": place,
            "waiting": waiting,
            "message": error_text,
        }));
    }

    /// Erases the status line, and returns whether there was one.
    fn erase(&mut self) -> bool {
        let drawn = std::mem::take(&mut self.drawn);
        if drawn {
            self.errors.emit("\r\x1b[K".to_owned());
        }
        drawn
    }

    fn emit_json(&mut self, object: &Value) {
        if object.is_null() {
            return;
        }
        let line = escape_controls(&object.to_string()) + "\n";
        if let Some(status) = &self.status {
            status.emit(line.clone());
        }
        if self.json {
            self.errors.emit(line);
        }
    }

    fn print_error(&mut self, sentence: &str) {
        self.errors.emit(message::line(sentence));
    }
}

fn columns() -> usize {
    let size = rustix::termios::tcgetwinsize(io::stderr()).ok();
    size.map(|size| size.ws_col.into()).filter(|columns| *columns > 0).unwrap_or(80)
}
