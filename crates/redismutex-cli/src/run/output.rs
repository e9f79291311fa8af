//! `--hook-output`: forwards the command's output and keeps its tail for the end hook.

use super::guardian::OutputPipes;
use super::interrupt::interrupting_signal;
use crate::signals::{Signals, block_uncommon};
use rustix::event::{PollFd, PollFlags, poll};
use rustix::io::ioctl_fionread;
use std::collections::VecDeque;
use std::io::{self, PipeReader, Read as _, Write};
use std::sync::{Arc, Mutex, Weak};
use std::thread;
use std::time::Duration;

/// How much output the hook gets: little enough for an email or an HTTP request.
const TAIL_BYTES: usize = 10_000;
/// How often to check whether all output has been forwarded.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

type OutputTail = Arc<Mutex<VecDeque<u8>>>;

pub(super) struct OutputCapture {
    kept: OutputTail,
    /// Weak references, so that a pipe closes when its thread ends and the command gets SIGPIPE.
    pipes: [Weak<PipeReader>; 2],
}

impl OutputCapture {
    /// Starts the forwarding threads. Also returns the pipes' write ends, for the command.
    pub(super) fn start() -> io::Result<(Self, OutputPipes)> {
        let (out, their_out) = io::pipe()?;
        let (errors, their_errors) = io::pipe()?;
        let kept = OutputTail::default();
        let pipes = [forward(out, io::stdout(), &kept)?, forward(errors, io::stderr(), &kept)?];
        Ok((Self { kept, pipes }, OutputPipes { out: their_out, errors: their_errors }))
    }

    /// Waits until all output is forwarded and returns its tail, or the signal that interrupted the
    /// wait.
    pub(super) fn end(&self, signals: &Signals) -> Result<Vec<u8>, i32> {
        loop {
            if let Some(kept) = self.kept.try_lock().ok().filter(|_| self.is_empty()) {
                return Ok(kept.iter().copied().collect());
            }
            if let Some(number) = interrupting_signal(signals) {
                return Err(number);
            }
            thread::sleep(POLL_INTERVAL);
        }
    }

    fn is_empty(&self) -> bool {
        let mut open = self.pipes.iter().filter_map(Weak::upgrade);
        open.all(|pipe| ioctl_fionread(&*pipe).unwrap_or(0) == 0)
    }
}

/// Copies on a new thread until EOF or a write error. After an error the pipe is closed, so the
/// command sees that its reader has gone.
fn forward(
    from: PipeReader,
    mut to: impl Write + Send + 'static,
    kept: &OutputTail,
) -> io::Result<Weak<PipeReader>> {
    let from = Arc::new(from);
    let kept = kept.clone();
    let pipe = Arc::downgrade(&from);
    let copy = move || {
        block_uncommon();
        let mut bytes = [0; 8192];
        loop {
            let _ = poll(&mut [PollFd::new(&*from, PollFlags::IN)], None);
            // `kept` stays locked from the read to the write. So if `end` gets the mutex and finds
            // the pipe empty, all output has been written.
            let Ok(mut kept) = kept.lock() else { return };
            let count = (&*from).read(&mut bytes).unwrap_or(0);
            let read = &bytes[..count];
            if count == 0 || to.write_all(read).and_then(|()| to.flush()).is_err() {
                return;
            }
            kept.extend(read);
            let surplus = kept.len().saturating_sub(TAIL_BYTES);
            kept.drain(..surplus);
        }
    };
    thread::Builder::new().name("output".into()).spawn(copy).map(|_| pipe)
}
