//! The fault that keeps this process's wait for its lock going, as the library reports it.

use redismutex_core::protocol::Fault;
use redismutex_core::sync::{Mutex, lock};

static TROUBLE: Mutex<Option<Fault>> = Mutex::new(None);

pub(crate) fn listen() {
    redismutex::unstable::TROUBLE_HANDLER.get_or_init(|| |fault| *lock(&TROUBLE) = fault);
}

pub(crate) fn current() -> Option<Fault> {
    lock(&TROUBLE).clone()
}
