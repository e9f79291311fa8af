//! `--hook-output`: forwards the command's output and keeps its tail for the end hook.

use super::guardian::OutputPipes;
use super::interrupt::interrupting_signal;
use crate::relay::Relay;
use crate::signals::Signals;
use redismutex_core::sync::{Mutex, lock};
use std::collections::VecDeque;
use std::io::{self, PipeReader, Write};
use std::sync::Arc;
use std::thread;
use std::time::Duration;

/// How much output the hook gets: little enough for an email or an HTTP request.
const TAIL_BYTES: usize = 10_000;
/// How often to check whether all output has been forwarded.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

type OutputTail = Arc<Mutex<VecDeque<u8>>>;

pub(super) struct OutputCapture {
    kept: OutputTail,
    relays: [Relay; 2],
}

impl OutputCapture {
    /// Starts the forwarding threads. Also returns the pipes' write ends, for the command.
    pub(super) fn start() -> io::Result<(Self, OutputPipes)> {
        let (out, their_out) = io::pipe()?;
        let (errors, their_errors) = io::pipe()?;
        let kept = OutputTail::default();
        let relays = [forward(out, io::stdout(), &kept)?, forward(errors, io::stderr(), &kept)?];
        Ok((Self { kept, relays }, OutputPipes { out: their_out, errors: their_errors }))
    }

    /// Waits until all output is forwarded and returns its tail, or the signal that interrupted the
    /// wait.
    pub(super) fn end(&self, signals: &Signals) -> Result<Vec<u8>, i32> {
        loop {
            if self.relays.iter().all(Relay::is_drained) {
                return Ok(lock(&self.kept).iter().copied().collect());
            }
            if let Some(number) = interrupting_signal(signals) {
                return Err(number);
            }
            thread::sleep(POLL_INTERVAL);
        }
    }
}

/// Forwards `from`, and keeps the tail of what it has forwarded in `kept`.
fn forward(
    from: PipeReader,
    to: impl Write + Send + 'static,
    kept: &OutputTail,
) -> io::Result<Relay> {
    let kept = kept.clone();
    Relay::start(from, to, move |bytes| {
        let mut kept = lock(&kept);
        kept.extend(bytes);
        let surplus = kept.len().saturating_sub(TAIL_BYTES);
        kept.drain(..surplus);
    })
}
