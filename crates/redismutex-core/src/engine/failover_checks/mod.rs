//! The checks before and after one request, on a server that may have forgotten grants.
//! [`failover_state`](super::failover_state) explains the words.
//!
//! A request meets the modules in this order.
//!
//! | question | module |
//! |---|---|
//! | Do we ask first, and does the script get its gate? | `preflight` |
//! | What does an acquire hear at a server that is too young? | `withholding` |
//! | What do we tell `check_era.lua`, and what do we learn? | `era_check` |
//! | Does a pause begin, and how long is it? | the scripts `decide.lua` and `short_pause.lua` in `protocol/failover` |
//! | Which check follows a reply: a restore, or the replicas' word? | `request` |
//! | Is the request sent again? | [`machine::exchange`](crate::machine::exchange) |
//!
//! For example, a new client connects to a single server that has just restarted:
//!
//! - If it has found the server down or loading, it tells `check_era.lua` of the restart, which
//!   begins a pause. That is short if the server has data and the client has no `longest_lease`.
//! - If the handshake shows an era record or a promotion, it asks too, and the script decides.
//! - Otherwise, if the server has data, the client yields until the server is 3 s old. Then it
//!   obeys a pause that a returning holder has begun, and begins none itself. A client with the
//!   default settings also does so at an empty server that it has found down for under a second.
//! - Otherwise it takes the server for a new one, and acquires without any check. Only with
//!   `always_pause` does it wait until the server is older than every lease.

pub(super) mod attempt;
mod dating;
pub(super) mod era_check;
pub(super) mod moving;
pub(super) mod phase;
pub(super) mod preflight;
mod replicas;
pub(super) mod request;
mod withholding;
