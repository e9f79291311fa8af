//! The tasks that read or end a failover pause, or ask where an address leads. They run beside the
//! lock calls.

pub(super) mod background;
pub(super) mod operator;
mod prover;
mod question;
mod voter;
