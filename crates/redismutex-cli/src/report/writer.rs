//! Writes on a thread of its own: a full pipe, or a terminal that was stopped with Ctrl-S, blocks
//! that thread only.

use std::io::Write;
use std::sync::mpsc::{SyncSender, channel, sync_channel};
use std::thread;
use std::time::Duration;

/// Lines beyond this limit are dropped. A run prints fewer lines than this in a week.
const MAX_QUEUED_LINES: usize = 1024;

enum Message {
    Text(String),
    /// Acknowledged when all earlier messages are written.
    Flush(std::sync::mpsc::Sender<()>),
}

type Out = Box<dyn Write + Send>;

pub(super) struct BackgroundWriter {
    /// The destination, until the first message starts the writer thread and moves it there.
    out: Option<Out>,
    writer: Option<SyncSender<Message>>,
    /// Whether [`Self::finish`] has timed out once, after which it no longer waits.
    has_timed_out: bool,
}

impl BackgroundWriter {
    pub(super) fn new(out: Out) -> Self {
        Self { out: Some(out), writer: None, has_timed_out: false }
    }

    pub(super) fn emit(&mut self, text: String) {
        if let Some(out) = self.out.take() {
            self.writer = start(out);
        }
        if let Some(writer) = &self.writer {
            let _ = writer.try_send(Message::Text(text));
        }
    }

    /// Waits up to `timeout` for all queued text to be written. Returns whether it was.
    pub(super) fn wait(&self, timeout: Duration) -> bool {
        let (done, written) = channel();
        self.writer.as_ref().is_none_or(|writer| {
            writer.try_send(Message::Flush(done)).is_ok() && written.recv_timeout(timeout).is_ok()
        })
    }

    /// Like [`Self::wait`], but returns at once if an earlier call has timed out.
    pub(super) fn finish(&mut self, timeout: Duration) {
        self.has_timed_out = self.has_timed_out || !self.wait(timeout);
    }
}

/// If the thread cannot start, output is dropped: a blocking write could stall the supervisor.
fn start(mut out: Out) -> Option<SyncSender<Message>> {
    let (writer, messages) = sync_channel(MAX_QUEUED_LINES);
    let write = move || {
        for message in messages {
            match message {
                // Write errors are ignored, so that a closed pipe does not stop the command.
                Message::Text(text) => {
                    let _ = out.write_all(text.as_bytes()).and_then(|()| out.flush());
                }
                Message::Flush(done) => drop(done.send(())),
            }
        }
    };
    thread::Builder::new().name("writer".into()).spawn(write).ok().map(|_| writer)
}
