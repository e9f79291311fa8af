//! Standard output and error as these commands need them.
//!
//! Knows that a reader may go away. Must not be used by anything that holds a lock: it may end the
//! process.

use std::io::{self, ErrorKind, Write};

/// Standard output; where nobody reads it any more (`redismutex ls | head -1`), all is said and
/// done.
pub(super) struct Stdout(io::StdoutLock<'static>);

impl Stdout {
    pub(super) fn new() -> Self {
        Self(io::stdout().lock())
    }
}

impl Write for Stdout {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        exit_on_broken_pipe(self.0.write(bytes))
    }

    fn flush(&mut self) -> io::Result<()> {
        exit_on_broken_pipe(self.0.flush())
    }
}

fn exit_on_broken_pipe<T>(written: io::Result<T>) -> io::Result<T> {
    if matches!(&written, Err(error) if error.kind() == ErrorKind::BrokenPipe) {
        std::process::exit(0);
    }
    written
}
