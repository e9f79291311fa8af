//! The signals that hardly ever come, where the system cannot queue them: each has a handler.

use signal_hook::consts::{
    SIGABRT, SIGCONT, SIGIO, SIGPROF, SIGSYS, SIGTRAP, SIGTSTP, SIGTTIN, SIGTTOU, SIGURG,
    SIGVTALRM, SIGWINCH, SIGXCPU, SIGXFSZ,
};

pub(super) const UNCOMMON: [i32; 14] = [
    SIGABRT, SIGCONT, SIGIO, SIGPROF, SIGSYS, SIGTRAP, SIGTSTP, SIGTTIN, SIGTTOU, SIGURG,
    SIGVTALRM, SIGWINCH, SIGXCPU, SIGXFSZ,
];

/// There is nothing to be left to another thread.
pub(crate) fn block_uncommon() {}
