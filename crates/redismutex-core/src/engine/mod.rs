//! The loops around the machines: they do what the machines say and report back how it went.
//!
//! Everything is generic over [`Env`], which provides the clock, the timer and the connections. The
//! library runs the engine over sockets; the simulation runs the same engine in virtual time. The
//! engine uses no threads and no executor.

mod acknowledging;
mod acquire;
mod ask;
mod background;
mod claim;
mod duplicate;
mod env;
mod event;
mod exchange;
mod held;
mod holder;
mod lease;
mod line;
mod mailboxes;
mod missing_votes;
mod node;
mod outvoted;
mod release;
mod releases;
mod reply;
mod route;
mod servers;
mod settling;
mod shared;
#[cfg(test)]
mod test_env;
mod time;
mod troubles;
mod watchdog;

pub use acquire::{NotAcquired, acquire, adopt};
pub use ask::Ask;
pub use background::Background;
pub use claim::Claim;
pub use env::{Connection, Env, How, Lane, Opening, ServerFacts};
pub use event::{Event, What};
pub use exchange::Exchange;
pub use held::Held;
pub use lease::{Lease, Lost};
pub use mailboxes::{Inbox, Mail, Mailboxes, Registered};
pub use node::Node;
pub use release::{ExtendOutcome, extend, leak, release};
pub use reply::{Reply, ReplySlot, lock};
pub use route::Route;
pub use servers::Servers;
pub use time::within;
pub use troubles::Troubles;
pub use watchdog::Watchdog;
