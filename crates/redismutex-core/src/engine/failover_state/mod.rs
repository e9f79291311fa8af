//! What a client knows of a server that may have forgotten grants in a failover or a restart.
//!
//! A server's *history* is its replication id. In a new history the server *pauses*: it grants no
//! free lock until the longest lease has ended, while valid holders *restore* their locks. The *era
//! record* on the server stores the history and the pause. In a cluster each slot has an era
//! record, and the record of a server's *home slot* describes the server itself. A script's *gate*
//! is its check of that record before a grant. Clients *declare* their longer leases for each
//! *family* of keys, so that the other keys can *open* before the *whole* pause has ended.
//!
//! `EraTracker` in `eras` has all of this for one server. A new rule goes where its question is
//! answered, here or in [`failover_checks`](super::failover_checks).
//!
//! | question | module |
//! |---|---|
//! | What does this kind of server need? | `protection` |
//! | What has the handshake shown, and may the server have forgotten grants? | `server_state` |
//! | Is it too young to grant? | `young`; `uptime_check` for a driver with its own client |
//! | What has `check_era.lua` last said? | `era_cache` |
//! | Behind one address, may it be cut off and replaced? | `standing`, shared by `address_watch` |
//! | In a cluster, may it have hung and been replaced? | `wakefulness` |
//! | Which longer leases has the client declared? | `declarations` |
//! | Which leases make the client return to a server by itself? | `lease_watch` |

pub(super) mod acknowledgements;
pub(super) mod address_watch;
pub(crate) mod confirmation;
pub(super) mod declarations;
pub(super) mod era_cache;
pub(super) mod eras;
pub(super) mod lease_watch;
pub(super) mod proof_state;
pub(super) mod protection;
pub(super) mod recent_checks;
pub(super) mod server_state;
pub(super) mod standing;
pub(super) mod uptime_check;
pub(super) mod wakefulness;
mod write_log;
pub(super) mod young;
