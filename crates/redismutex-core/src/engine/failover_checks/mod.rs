//! The checks before and after one request, on a server that may have forgotten grants.
//! [`failover_state`](super::failover_state) explains the words.
//!
//! A request meets the modules in this order.
//!
//! | question | module |
//! |---|---|
//! | Does a longer lease have to be declared, and has that settled? | `declaring` |
//! | Do we ask first, and does the script get its gate? | `preflight` |
//! | What does an acquire hear at a server that is too young? | `withholding` |
//! | What do we tell `check_era.lua`, and what do we learn? | `era_check` |
//! | Does a pause begin, and how long is it? | the scripts `decide.lua` and `young.lua` in `protocol/failover` |
//! | Do WAIT and INFO travel with the request? | `early_check` |
//! | Which check follows a reply: a restore, or the replicas' word? | `request` |
//! | Is the server that has replied still the primary? | `authority`, from the next three |
//! | Does a lease from the primary of a Sentinel service count? | `sentinels` |
//! | Does a lease from a primary behind one address count? | `one_address` |
//! | Does a grant from a silent primary of a cluster count? | `waking` |
//! | Is the request sent again? | [`machine::exchange`](crate::machine::exchange) |
//!
//! For example, a new client connects to a single server that has just restarted:
//!
//! - If it has found the server loading, it tells `check_era.lua` of the restart, which begins a
//!   pause.
//! - If the handshake shows an era record or a promotion, it asks too, and the script decides.
//! - Otherwise it waits until the server is older than its lease, or 3 s old if that is local and
//!   empty. Meanwhile it obeys a pause that a returning holder begins, and begins none itself.

pub(super) mod attempt;
mod authority;
mod dating;
mod declaring;
mod early_check;
pub(super) mod era_check;
pub(super) mod moving;
pub(super) mod one_address;
pub(super) mod phase;
pub(super) mod preflight;
mod replicas;
pub(super) mod request;
mod sentinels;
mod waking;
mod withholding;
