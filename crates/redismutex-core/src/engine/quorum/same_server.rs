//! Finds two voters that lead to the same server, such as `localhost` and `127.0.0.1`.

use crate::engine::{Connection, Env, Node};
use crate::protocol::{Fault, FaultKind};
use std::sync::Arc;

/// A server, and the connection to it.
pub(crate) type Voter<E> = (Arc<Node<E>>, Arc<<E as Env>::Connection>);

/// Checks the last voter against those before it. A server that does not tell its run id is taken
/// for another one.
pub(crate) fn find_duplicate<E: Env>(voters: &[Voter<E>]) -> Option<Fault> {
    let ((node, connection), others) = voters.split_last()?;
    let server = connection.server()?;
    let (first, _) = others.iter().find(|(_, other)| other.server() == Some(server))?;
    let (one, two) = (first.env().address(), node.env().address());
    let why = format!(
        "{one} and {two} are the same server, and each server has one vote: replace or remove one"
    );
    Some(Fault::new(FaultKind::Misconfigured, why))
}
