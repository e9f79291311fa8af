//! The other servers of a voter, for the command line: replicas, Sentinels, and any second primary.

use crate::Error;
use crate::blocking::server::in_time;
use crate::blocking::{RedisMutex, Server};
use redismutex_core::engine::{Env as _, Lane, Node};
use redismutex_core::protocol::Value;
use std::sync::Arc;

/// The server at `host:port`, with the login and the TLS settings of the voter with this index. It
/// may be a replica. Connects on first use.
pub fn server_at(mutex: &RedisMutex, voter: usize, address: &str) -> Server {
    let env = mutex.0.client.servers.env_of_voter(voter).replica_at(address);
    // An inbox of its own, so that this connection disturbs no waiter or holder.
    Server::new(mutex, Node::new(env, Arc::default()), Lane::Background)
}

/// Whichever primary a new connection to the voter's address leads to. Connects on first use.
pub fn new_connection(mutex: &RedisMutex, voter: usize) -> Server {
    let env = mutex.0.client.servers.env_of_voter(voter).clone();
    Server::new(mutex, Node::new(env, Arc::default()), Lane::Background)
}

/// The `host:port` of each Sentinel of the voter: those of its URL, and those that they have
/// listed.
pub fn sentinels(mutex: &RedisMutex, voter: usize) -> Vec<String> {
    let sentinels = mutex.0.client.servers.env_of_voter(voter).sentinels();
    sentinels.iter().flat_map(|it| it.hosts()).map(|host| host.to_string()).collect()
}

/// Asks one of [`sentinels`] for `SENTINEL MYID`, `MASTER`, `REPLICAS`, `SENTINELS` and `ACL
/// WHOAMI`, and returns the list of its replies. A command that it refuses has [`Value::Nil`].
///
/// # Errors
/// The Sentinel does not answer, refuses the login, or does not know the service.
pub fn ask_sentinel(mutex: &RedisMutex, voter: usize, address: &str) -> Result<Value, Error> {
    let env = mutex.0.client.servers.env_of_voter(voter);
    let Some(sentinels) = env.sentinels() else { return Ok(Value::Nil) };
    let reply = sentinels.describe(env.connector(Lane::Background), address.to_owned());
    in_time(mutex, env.limits().slow_call(), async { reply.await.0 })
}
