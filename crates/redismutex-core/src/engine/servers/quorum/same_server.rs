//! Finds two voters that lead to the same server, such as `localhost` and `127.0.0.1`.

use crate::engine::connection::Connection;
use crate::engine::env::Env;
use crate::engine::transport::node::NodeConnection;
use crate::protocol::{Fault, FaultKind};

/// Checks the last voter against the earlier ones. A server without a `run_id` counts as distinct.
/// Duplicates reconnect in turn.
pub(crate) fn find_duplicate<E: Env>(voters: &[NodeConnection<E>]) -> Option<Fault> {
    let ((node, connection), others) = voters.split_last()?;
    let server = connection.server()?;
    let (first, first_connection) =
        others.iter().find(|(_, other)| other.server() == Some(server))?;
    // A name may have moved since the older connection was opened.
    let older = if first_connection.id() < connection.id() { first } else { node };
    if older.reconnect_as_duplicate.is_due(older.env().now()) {
        older.reconnect_as_duplicate.cancel();
        older.leave("another voter leads to its server");
    }
    let one = first.env().address();
    let two = node.env().address();
    let why = format!(
        "{one} and {two} are the same server, and each server has one vote: replace or remove one"
    );
    Some(Fault::new(FaultKind::Misconfigured, why))
}
