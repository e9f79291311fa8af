//! A release that begins with the holder's last record, and so usually needs no request of its own.

use super::Reply;
use crate::protocol::{AfterRecord, Fault, FaultKind, RELEASED, Value};
use crate::sync::{Mutex, lock};

/// What a lease and its last record share; see
/// [`Lease::begin_release`](crate::engine::Lease::begin_release).
///
/// Only the record's first request may release the lock. Its repeats only write the record.
#[derive(Debug, Default)]
pub struct EarlyRelease(Mutex<FirstRequest>);

/// What is known of the record's first request.
#[derive(Clone, Debug, Default)]
enum FirstRequest {
    /// It may be on its way.
    #[default]
    Unanswered,
    /// It has failed, but may have released the lock.
    InDoubt(Fault),
    /// It has left the lock as it was.
    NotReleased,
    Released,
}

impl EarlyRelease {
    /// What the record's next request does with the lock.
    pub(crate) fn after_record(&self) -> AfterRecord {
        match *lock(&self.0) {
            FirstRequest::Unanswered => AfterRecord::ReleaseNow,
            _ => AfterRecord::ReleaseNext,
        }
    }

    /// Takes the reply to a request of the record. Returns the reply of the record alone.
    pub(crate) fn on_reply(&self, reply: Reply) -> Reply {
        let outcome = match &reply {
            Ok(value) if *value == RELEASED => FirstRequest::Released,
            Ok(_) => FirstRequest::NotReleased,
            Err(fault) if fault.kind == FaultKind::NotSent => FirstRequest::NotReleased,
            Err(fault) if fault.has_kept_lock() => FirstRequest::NotReleased,
            // Even a refusal may be that of the WAIT which follows the script.
            Err(fault) => FirstRequest::InDoubt(fault.clone()),
        };
        let mut first = lock(&self.0);
        if let FirstRequest::Unanswered = *first {
            *first = outcome;
        }
        reply.map(|value| if value == RELEASED { Value::Int(1) } else { value })
    }

    /// Whether the server has confirmed the release.
    pub(crate) fn is_confirmed(&self) -> bool {
        matches!(*lock(&self.0), FirstRequest::Released)
    }

    /// Whether the record may have released the lock, so that another client may hold it.
    pub(crate) fn may_have_run(&self) -> bool {
        !matches!(*lock(&self.0), FirstRequest::NotReleased)
    }

    /// Why it is unknown whether the record has released the lock, if it is.
    pub(crate) fn doubt(&self) -> Option<Fault> {
        match &*lock(&self.0) {
            FirstRequest::Unanswered => Some(Fault::unknown("the server has not replied yet")),
            FirstRequest::InDoubt(fault) => Some(fault.clone()),
            FirstRequest::NotReleased | FirstRequest::Released => None,
        }
    }
}
