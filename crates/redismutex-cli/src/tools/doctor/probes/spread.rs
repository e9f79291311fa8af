//! Finds an address that spreads its connections over independent servers.
//!
//! An address that moves in a failover leads to two servers too, but does not return to the first.
//! So the connections are opened in rounds, and each server must answer in a later round than the
//! other.

use crate::tools::survey::{in_parallel, text_of};
use redismutex::blocking::{RedisMutex, Server};
use redismutex::unstable::peers::new_connection;
use redismutex_core::protocol::failover::info_field;

/// A small plan of a managed service allows only 20 connections.
const CONNECTIONS_PER_ROUND: usize = 4;
/// If two servers get connections at random, these rounds miss one of them in 1 of 2 048 runs.
const ROUNDS: usize = 3;
/// The rounds once a second server has answered.
const ROUNDS_ON_SUSPICION: usize = 8;
/// The test key expires after this time, if its deletion fails.
const KEY_EXPIRY_MS: &[u8] = b"60000";

/// A server process that the address has led to.
struct Sighting {
    run_id: String,
    connection: Server,
    first_round: usize,
    last_round: usize,
}

/// The run ids of two primaries that both take connections at the voter's address. `key` does not
/// exist, and the user may write it.
pub(super) fn two_servers(mutex: &RedisMutex, voter: usize, key: &[u8]) -> Option<[String; 2]> {
    let mut seen = Vec::<Sighting>::new();
    for round in 0..ROUNDS_ON_SUSPICION {
        if round == ROUNDS && seen.len() < 2 {
            break;
        }
        // They are open together, for a balancer that prefers the server with fewer connections.
        let connections = (0..CONNECTIONS_PER_ROUND).map(|_| new_connection(mutex, voter));
        let identify = |connection: Server| Some((run_id(&connection)?, connection));
        let answers = in_parallel(connections.collect(), identify);
        if answers.iter().all(Option::is_none) {
            break;
        }
        for (run_id, connection) in answers.into_iter().flatten() {
            match seen.iter_mut().find(|it| it.run_id == run_id) {
                Some(known) => known.last_round = round,
                None => {
                    seen.push(Sighting {
                        run_id,
                        connection,
                        first_round: round,
                        last_round: round,
                    });
                }
            }
        }
        if let Some([one, other]) = alternating(&seen) {
            let is_independent = !share_keys(&one.connection, &other.connection, key);
            return is_independent.then(|| [one.run_id.clone(), other.run_id.clone()]);
        }
    }
    None
}

/// `None` also at a replica, because a client refuses to connect there.
fn run_id(server: &Server) -> Option<String> {
    let info = text_of(&server.command(&["INFO", "server"]).ok()?)?;
    info_field(&info, "run_id:").map(str::to_owned)
}

/// Two servers of which each has answered after the other.
fn alternating(seen: &[Sighting]) -> Option<[&Sighting; 2]> {
    let follows = |one: &Sighting, other: &Sighting| one.last_round > other.first_round;
    seen.iter().enumerate().find_map(|(at, one)| {
        let other = seen[at + 1..].iter().find(|it| follows(one, it) && follows(it, one))?;
        Some([one, other])
    })
}

/// The proxies of one database may each show a run id of their own.
fn share_keys(one: &Server, other: &Server, key: &[u8]) -> bool {
    let set = [b"SET", key, b"-", b"NX", b"PX", KEY_EXPIRY_MS];
    let replies = [one, other].map(|server| server.command(&set));
    for server in [one, other] {
        let _ = server.command(&[b"DEL", key]);
    }
    matches!(replies, [Ok(_), Ok(redismutex::Value::Nil)])
}
