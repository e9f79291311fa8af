//! Safety on servers that may have forgotten grants in a failover or a restart.
//!
//! A server's *history* is its replication id. In a new history the server *pauses*: it stops all
//! grants of free locks until the longest lease has ended, while valid holders *restore* their
//! locks. The *era record* on the server stores the history and the pause. In a cluster each slot
//! has an era record, and the record of a server's *home slot* describes the server itself.

mod acknowledgements;
pub(super) mod attempt;
pub(super) mod checks;
mod confirmation;
mod dating;
pub(super) mod eras;
pub(super) mod history;
pub(super) mod moving;
pub(super) mod operator;
pub(super) mod phase;
mod proof_state;
pub(super) mod prover;
mod replicas;
pub(super) mod restart;
pub(super) mod restorable_lease;
mod server_state;
mod write_log;
