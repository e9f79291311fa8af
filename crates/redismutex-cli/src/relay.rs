//! Copies a child's pipe to an output of this process, and tells when nothing is left to copy.

use crate::signals::block_uncommon;
use rustix::event::{PollFd, PollFlags, poll};
use rustix::io::ioctl_fionread;
use std::io::{self, PipeReader, Read as _, Write};
use std::sync::{Arc, Mutex, Weak};
use std::thread::{self, JoinHandle};

pub(crate) struct Relay {
    /// Weak, so that the pipe closes when the thread ends and the child gets SIGPIPE.
    pipe: Weak<PipeReader>,
    /// Locked from each read to the end of its write.
    copying: Arc<Mutex<()>>,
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
        let copying = Arc::<Mutex<()>>::default();
        let shared = copying.clone();
        let copy = move || {
            block_uncommon();
            let mut bytes = [0; 8192];
            loop {
                let _ = poll(&mut [PollFd::new(&*from, PollFlags::IN)], None);
                let Ok(_copying) = shared.lock() else { return };
                let count = (&*from).read(&mut bytes).unwrap_or(0);
                let read = &bytes[..count];
                if count == 0 || to.write_all(read).and_then(|()| to.flush()).is_err() {
                    return;
                }
                on_copied(read);
            }
        };
        let thread = thread::Builder::new().name("relay".into()).spawn(copy)?;
        Ok(Self { pipe, copying, thread })
    }

    /// Whether everything that the pipe has received so far is written.
    pub(crate) fn is_drained(&self) -> bool {
        let Ok(_idle) = self.copying.try_lock() else { return false };
        self.pipe.upgrade().is_none_or(|pipe| ioctl_fionread(&*pipe).unwrap_or(0) == 0)
    }

    /// Waits for the pipe's EOF.
    pub(crate) fn join(self) {
        let _ = self.thread.join();
    }
}
