//! Copies a child's pipe to an output of this process, and tells when nothing is left to copy.

use crate::signals::block_uncommon;
use redismutex_core::sync::{Mutex, lock, rank, try_lock};
use rustix::event::{PollFd, PollFlags, poll};
use rustix::io::ioctl_fionread;
use std::io::{self, PipeReader, Read as _, Write};
use std::sync::{Arc, Weak};
use std::thread::{self, JoinHandle};

pub(crate) struct Relay {
    /// Weak, so that the pipe closes when the thread ends and the child gets SIGPIPE.
    pipe: Weak<PipeReader>,
    /// Locked from each read to the end of its write.
    copying: Arc<Mutex<(), { rank::ABOVE_LEAF }>>,
    thread: JoinHandle<()>,
}

impl Relay {
    /// Copies on a new thread until EOF or a write error. `on_copied` gets what was written.
    pub(crate) fn start(
        from: PipeReader,
        mut to: impl Write + Send + 'static,
        mut on_copied: impl FnMut(&[u8]) + Send + 'static,
    ) -> io::Result<Self> {
        let from = Arc::new(from);
        let pipe = Arc::downgrade(&from);
        let copying = Arc::new(Mutex::new(()));
        let shared = copying.clone();
        let copy = move || {
            block_uncommon();
            let mut bytes = [0; 8192];
            loop {
                let _ = poll(&mut [PollFd::new(&*from, PollFlags::IN)], None);
                let _copying = lock(&shared);
                let count = (&*from).read(&mut bytes).unwrap_or(0);
                let read = &bytes[..count];
                if count == 0 || to.write_all(read).and_then(|()| to.flush()).is_err() {
                    return;
                }
                // Under the mutex, so that a drained relay has passed on all its bytes.
                on_copied(read);
            }
        };
        let thread = thread::Builder::new().name("relay".into()).spawn(copy)?;
        Ok(Self { pipe, copying, thread })
    }

    /// Whether everything that the pipe has received so far is written.
    pub(crate) fn is_drained(&self) -> bool {
        let Some(_idle) = try_lock(&self.copying) else { return false };
        self.pipe.upgrade().is_none_or(|pipe| ioctl_fionread(&*pipe).unwrap_or(0) == 0)
    }

    /// Waits for the pipe's EOF.
    pub(crate) fn join(self) {
        let _ = self.thread.join();
    }
}
