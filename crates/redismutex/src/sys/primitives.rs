//! The primitives of the files that also run under loom.
//!
//! `crates/thread-models` compiles those files against a module of this name with loom's types. So
//! they must take every mutex, atomic and thread id from here.

pub(crate) use redismutex_core::sync::{Mutex, MutexGuard, lock};
pub(crate) use std::sync::Condvar;
pub(crate) use std::sync::atomic::AtomicBool;
pub(crate) use std::thread::{ThreadId, current as current_thread};
