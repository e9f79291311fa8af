//! The protocol: requests to a server, and the meaning of its replies. Written out in
//! `docs/protocol.md`.

mod batch;
mod fault;
mod keys;
mod lua;
mod once;
pub mod plain;
mod reply;
mod request;
mod script;
pub mod settling;
mod value;
mod waiter;

pub use batch::Batch;
pub use fault::{Fault, FaultKind};
pub use keys::{Key, LockKeys, era_of, slot_of};
pub use once::{BeginReply, Due, LastRun, Turn};
pub use reply::{AcquireReply, Busy, Inspection, OwnerReply, QueuePosition};
pub use request::{Arg, Command, Request};
pub use script::Script;
pub use value::Value;
pub use waiter::{GrantRecord, Push, Waiter, waiter_entry};

#[cfg(test)]
mod property_tests;
