//! WAIT and INFO replication, which show how many replicas have a write, and the faults when too
//! few do.

use super::{confirmation, info_field};
use crate::protocol::arg::{RawCommand, millis, words};
use crate::protocol::fault::PAUSE_CODE;
use crate::protocol::{Fault, FaultKind, Value};
use std::time::Duration;

const NO_ROLE: &str =
    "INFO replication names no role, so the client cannot tell whether the server is the primary";
const CHECK_REPLICAS: &str = "check INFO replication on the primary";
const REMOVE_ACKNOWLEDGED_BY: &str = "remove acknowledged_by from all clients and set \
    after_restart=always_pause, but a failover can then give a lock two holders";

/// The replies to WAIT and INFO replication.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WaitReply {
    /// How many replicas have acknowledged the connection's writes.
    pub replicas: u64,
    /// Whether the server is still a primary.
    pub is_primary: bool,
    /// The primary's replication id, which some managed services leave out.
    pub history: Option<String>,
    /// The time since the last acknowledgement of each replica that is online.
    pub lags: Vec<Duration>,
    /// Whether the server keeps a backlog, as it does for an hour after its last replica has left.
    pub has_backlog: bool,
}

impl WaitReply {
    /// WAIT for `replicas` within `timeout`, then INFO replication. INFO shows whether the server
    /// is still the same primary: WAIT also succeeds for writes that a failover has undone. For no
    /// replicas, WAIT is left out.
    pub fn ask(replicas: u32, timeout: Duration) -> Vec<RawCommand> {
        let count = replicas.to_string();
        let timeout = millis(timeout.max(Duration::from_millis(1)));
        let wait = (replicas > 0).then(|| words(&[b"WAIT", count.as_bytes(), &timeout]));
        wait.into_iter().chain([words(&[b"INFO", b"replication"])]).collect()
    }

    /// Reads the only reply to [`ask`](Self::ask) for no replicas.
    pub(crate) fn parse_info(info: Result<Value, Fault>) -> Result<Self, Fault> {
        Self::read(Ok(Value::Int(0)), info)
    }

    /// Reads the replies to [`ask`](Self::ask).
    ///
    /// # Errors
    /// A reply is missing or malformed, INFO names no role, or a primary refuses a command.
    pub fn parse(wait: Result<Value, Fault>, info: Result<Value, Fault>) -> Result<Self, Fault> {
        Self::read(wait, info).map_err(|fault| {
            let names_no_role = fault.kind == FaultKind::Misconfigured;
            match names_no_role || fault.lacks_command() {
                true => fault.with_hint(&advice_without_wait()),
                false => fault,
            }
        })
    }

    fn read(wait: Result<Value, Fault>, info: Result<Value, Fault>) -> Result<Self, Fault> {
        let nonsense = || Fault::unknown("unexpected replies to WAIT and INFO");
        let info = info?;
        let info = String::from_utf8_lossy(info.bytes().ok_or_else(nonsense)?);
        match info_field(&info, "role:") {
            Some("master") => Ok(Self {
                replicas: wait?.count().ok_or_else(nonsense)?,
                is_primary: true,
                history: info_field(&info, "master_replid:").map(str::to_owned),
                lags: confirmation::replica_lags(&info),
                has_backlog: info_field(&info, "repl_backlog_active:") == Some("1"),
            }),
            // A replica refuses WAIT with an error that has no code of its own.
            Some(_) => Ok(Self { is_primary: false, ..Self::default() }),
            None => Err(Fault::new(FaultKind::Misconfigured, NO_ROLE)),
        }
    }
}

/// The advice for `acknowledged_by` at a server that has no WAIT, or whose INFO names no role.
pub fn advice_without_wait() -> String {
    format!("if your provider offers no more, {REMOVE_ACKNOWLEDGED_BY}")
}

/// The advice for `acknowledged_by` at a server without replicas. It has a condition, because a
/// server looks the same during a failover, when the removal could give a lock two holders.
pub fn advice_without_replicas() -> String {
    format!("only if this service never has replicas, {REMOVE_ACKNOWLEDGED_BY}")
}

fn with_hint_of_replicas(fault: Fault, replicas: u64) -> Fault {
    let fault = fault.with_hint(CHECK_REPLICAS);
    if replicas == 0 { fault.with_hint(&advice_without_replicas()) } else { fault }
}

/// The fault for a lease that too few replicas have acknowledged.
pub fn unacknowledged(replicas: u64, needed: u32) -> Fault {
    let message = format!(
        "{replicas} of the {needed} replicas that acknowledged_by asks for have confirmed the \
         lock, so a failover could lose it"
    );
    let fault = Fault::with_code(FaultKind::Unknown, "UNACKNOWLEDGED", message);
    with_hint_of_replicas(fault.of_missing_acknowledgement(), replicas)
}

/// The fault for a request whose time has ended during its WAIT at `address`.
pub(crate) fn unanswered_wait(address: &str) -> Fault {
    let message = format!(
        "no reply from {address} in time, while it waited for the replicas that acknowledged_by \
         asks for"
    );
    Fault::unknown(message).with_hint(CHECK_REPLICAS).of_missing_acknowledgement()
}

/// The fault for a server whose pause cannot begin because too few replicas follow it.
pub fn unconfirmed(replicas: u64, needed: u32) -> Fault {
    let message = format!(
        "{replicas} of the {needed} replicas that acknowledged_by asks for follow this server, \
         which may have forgotten grants, so new locks are paused until enough do"
    );
    with_hint_of_replicas(Fault::with_code(FaultKind::Refusing, PAUSE_CODE, message), replicas)
}
