//! Uncommon signals on systems without `signalfd`, where each needs a handler.

use signal_hook::consts::{
    SIGABRT, SIGCONT, SIGIO, SIGPROF, SIGSYS, SIGTRAP, SIGTSTP, SIGTTIN, SIGTTOU, SIGURG,
    SIGVTALRM, SIGWINCH, SIGXCPU, SIGXFSZ,
};

pub(super) const UNCOMMON: [i32; 14] = [
    SIGABRT, SIGCONT, SIGIO, SIGPROF, SIGSYS, SIGTRAP, SIGTSTP, SIGTTIN, SIGTTOU, SIGURG,
    SIGVTALRM, SIGWINCH, SIGXCPU, SIGXFSZ,
];

/// Does nothing, because these signals have handlers here and need not be blocked.
pub(crate) fn block_uncommon() {}
