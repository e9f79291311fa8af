//! Requests to a server and the meaning of its replies, as specified in
//! `docs/internals/protocol.md`.

mod arg;
mod batch;
mod effect;
pub mod failover;
mod fault;
mod keys;
mod kinds;
mod last_record;
mod lua;
pub mod plain;
mod prospect;
mod request;
mod script;
mod value;
mod waiter;

pub use arg::Arg;
pub use batch::{Batch, BatchScript};
pub use effect::{Effect, LockKind, Verdict};
pub use fault::{Fault, FaultDetails, FaultKind};
pub use keys::{Key, LockKeys, era_of, slot_of};
pub use kinds::flight;
pub(crate) use kinds::mutex::reply::ReclaimReply;
pub use kinds::mutex::reply::{
    AcquireReply, BusyReply, Inspection, OwnerReply, PUBLISH_REFUSED, QueuePosition,
};
pub(crate) use kinds::mutex::stand_in_token;
pub use kinds::once::{BeginReply, BegunRun, DuePeriod, LastRun, Turn};
pub use kinds::share::holders::{ShareHolder, Shares};
pub use kinds::share::{Share, ShareSettings};
pub use last_record::AfterRecord;
pub(crate) use last_record::{RELEASED, keeps_lock};
pub use lua::{Gate, assemble};
pub(crate) use prospect::Prospect;
pub use request::{Command, Request};
pub use script::Script;
pub use value::Value;
pub use waiter::{Delivery, GrantRecord, Push, Waiter, waiter_entry};
pub(crate) use waiter::{entry_id, entry_with_retention};

#[cfg(test)]
mod property_tests;
