//! What the command prints, for the hook that tells how it went: it is handed on, and the end of it
//! is kept.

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

/// As much as fits into a mail or a request.
const TAIL_BYTES: usize = 10_000;
/// How often to look whether the rest of it is handed on.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

type Tail = Arc<Mutex<VecDeque<u8>>>;

/// What was printed until now.
pub(super) struct OutputCapture {
    kept: Tail,
    /// Open while its bytes are passed on: the command must notice when its reader has gone.
    pipes: [Weak<PipeReader>; 2],
}

impl OutputCapture {
    /// The other ends are the command's.
    pub(super) fn start() -> io::Result<(Self, OutputPipes)> {
        let ((out, their_out), (errors, their_errors)) = (io::pipe()?, io::pipe()?);
        let kept = Tail::default();
        let pipes = [forward(out, io::stdout(), &kept)?, forward(errors, io::stderr(), &kept)?];
        Ok((Self { kept, pipes }, OutputPipes { out: their_out, errors: their_errors }))
    }

    /// The end of it, once all is handed on; or the signal that ended the wait for that.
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

/// Copies until nobody writes any more, or nobody reads what we write: then the command is told as
/// it would be without us.
fn forward(
    from: PipeReader,
    mut to: impl Write + Send + 'static,
    kept: &Tail,
) -> io::Result<Weak<PipeReader>> {
    let (from, kept) = (Arc::new(from), kept.clone());
    let pipe = Arc::downgrade(&from);
    let copy = move || {
        block_uncommon();
        let mut bytes = [0; 8192];
        loop {
            let _ = poll(&mut [PollFd::new(&*from, PollFlags::IN)], None);
            // A thread that has the lock and finds the pipe empty knows that all of it was written.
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
