//! Standard output for the inspection commands. Do not use while holding a lock: a write may exit
//! the process.

use std::io::{self, ErrorKind, Write};

/// Standard output that exits with 0 on a broken pipe, as in `redismutex ls | head -1`.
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
        crate::releases::await_all();
        std::process::exit(0);
    }
    written
}
