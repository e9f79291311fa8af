//! Inspects many locks in one round trip.

use crate::inner::{MutexInner, keys_of};
use crate::net::connection::Connection;
use crate::runtime::os::OsEnv;
use crate::{Error, Inspection};
use redismutex_core::engine::{Connection as _, Env as _, Lane, Servers};
use redismutex_core::machine::{REPLY_TIMEOUT, Response};
use redismutex_core::protocol::{Command, Gate, Inspection as Inspected, Key, Request, Script};
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::Poll;

const LISTED_WAITERS: usize = 1;

/// Returns the results in the order of `keys`. An error of one lock does not affect the others.
pub(crate) async fn inspect_all<K: AsRef<[u8]>>(
    mutex: &MutexInner,
    keys: &[K],
) -> Result<Vec<Result<Inspection, Error>>, Error> {
    let servers = &mutex.client.servers;
    mutex.client.ready().map_err(Error::of_start_error)?;
    if connections(servers).is_empty() {
        servers.connect().await.map_err(|fault| Error::of_fault(None, fault))?;
    }
    for connection in connections(servers) {
        // Preloading avoids sending the script with every request. A refusal is harmless.
        drop(connection.command(&["SCRIPT", "LOAD", Script::Inspect(Gate::Off).source()]));
    }
    let until = servers.env().now() + REPLY_TIMEOUT;
    let request = |key: &K| {
        let keys = keys_of(key.as_ref())?;
        let request = Request { keys, command: Command::Inspect { most: LISTED_WAITERS } };
        Ok((request.keys.lock.clone(), servers.ask(Lane::Callers, request, until)))
    };
    Ok(join_all(keys.iter().map(request).collect(), servers).await)
}

fn connections(servers: &Servers<OsEnv>) -> Vec<Arc<Connection>> {
    servers.nodes().iter().filter_map(|node| node.current(Lane::Callers)).collect()
}

/// Awaits all requests concurrently, after sending them as one pipeline.
async fn join_all<F>(
    requests: Vec<Result<(Key, F), Error>>,
    servers: &Servers<OsEnv>,
) -> Vec<Result<Inspection, Error>>
where
    F: Future<Output = Response> + Unpin,
{
    let mut slots: Vec<_> = requests.into_iter().map(Slot::of).collect();
    poll_fn(|cx| {
        let connections = connections(servers);
        // A blocked caller waits on only one connection, which may be silent, so read the others.
        connections.iter().for_each(|connection| connection.read_if_idle());
        let mut poll = || {
            let mut is_pending = false;
            for slot in &mut slots {
                let Slot::Pending(key, request) = slot else { continue };
                match Pin::new(request).poll(cx) {
                    Poll::Pending => is_pending = true,
                    Poll::Ready(response) => {
                        let seen = response.reply.and_then(|value| Inspected::parse(&value));
                        let named = |fault| Error::of_fault(Some(key), fault);
                        *slot = Slot::Done(seen.map(Inspection::from).map_err(named));
                    }
                }
            }
            if is_pending { Poll::Pending } else { Poll::Ready(()) }
        };
        match connections.first() {
            Some(connection) => connection.together(poll),
            None => poll(),
        }
    })
    .await;
    slots.into_iter().filter_map(Slot::result).collect()
}

#[allow(clippy::large_enum_variant, reason = "a question on its way is as large")]
enum Slot<F> {
    Pending(Key, F),
    Done(Result<Inspection, Error>),
}

impl<F> Slot<F> {
    fn of(request: Result<(Key, F), Error>) -> Self {
        request.map_or_else(|error| Self::Done(Err(error)), |(key, ask)| Self::Pending(key, ask))
    }

    fn result(self) -> Option<Result<Inspection, Error>> {
        match self {
            Self::Pending(..) => None,
            Self::Done(result) => Some(result),
        }
    }
}
