//! Writes on a thread of its own: a full pipe, or a terminal that was stopped with Ctrl-S, blocks
//! that thread only.

use std::io::Write;
use std::sync::mpsc::{SyncSender, channel, sync_channel};
use std::thread;
use std::time::Duration;

/// What waits to be read at most. What comes on top is dropped: a run says less than this in a
/// week.
const MAX_QUEUED_LINES: usize = 1024;

enum Message {
    Text(String),
    /// To be answered when all before it is written.
    Flush(std::sync::mpsc::Sender<()>),
}

type Out = Box<dyn Write + Send>;

/// A place to write to.
pub(super) struct BackgroundWriter {
    /// Until the first word.
    out: Option<Out>,
    writer: Option<SyncSender<Message>>,
    /// Nobody read for as long as we could wait before our end.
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

    /// Waits until all is written, but no longer than this. Returns whether it is.
    pub(super) fn wait(&self, timeout: Duration) -> bool {
        let (done, written) = channel();
        self.writer.as_ref().is_none_or(|writer| {
            writer.try_send(Message::Flush(done)).is_ok() && written.recv_timeout(timeout).is_ok()
        })
    }

    /// The same before our end, and once only.
    pub(super) fn finish(&mut self, timeout: Duration) {
        self.has_timed_out = self.has_timed_out || !self.wait(timeout);
    }
}

/// Without a thread nothing is said: that is the lesser evil beside a command without a watch.
fn start(mut out: Out) -> Option<SyncSender<Message>> {
    let (writer, messages) = sync_channel(MAX_QUEUED_LINES);
    let write = move || {
        for message in messages {
            match message {
                // A reader that has gone away does not stop the command.
                Message::Text(text) => {
                    let _ = out.write_all(text.as_bytes()).and_then(|()| out.flush());
                }
                Message::Flush(done) => drop(done.send(())),
            }
        }
    };
    thread::Builder::new().name("writer".into()).spawn(write).ok().map(|_| writer)
}
