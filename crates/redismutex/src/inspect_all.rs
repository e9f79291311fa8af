//! Looking at many locks in one round trip.

use crate::face::{MutexInner, keys_of};
use crate::net::connection::Connection;
use crate::runtime::os::Os;
use crate::{Error, Inspection};
use redismutex_core::engine::{Connection as _, Env as _, Lane, Servers};
use redismutex_core::machine::{REPLY_TIMEOUT, Response};
use redismutex_core::protocol::{Command, Inspection as Inspected, Key, Request, Script};
use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::sync::Arc;
use std::task::Poll;

/// The first waiter is listed for each lock.
const LISTED_WAITERS: usize = 1;

/// The answers in the order of `keys`. An error of one lock does not affect the others.
pub(crate) async fn inspect_all<K: AsRef<[u8]>>(
    face: &MutexInner,
    keys: &[K],
) -> Result<Vec<Result<Inspection, Error>>, Error> {
    let servers = &face.core.servers;
    face.core.ready().map_err(Error::of_unusable)?;
    if connections(servers).is_empty() {
        servers.connect().await.map_err(|fault| Error::of_fault(None, fault))?;
    }
    for connection in connections(servers) {
        // Sent once, the script need not go along with every question. Not being allowed to is
        // fine.
        drop(connection.command(&["SCRIPT", "LOAD", Script::Inspect.source()]));
    }
    let until = servers.env().now() + REPLY_TIMEOUT;
    let question = |key: &K| {
        let keys = keys_of(key.as_ref())?;
        let request = Request { keys, command: Command::Inspect { most: LISTED_WAITERS } };
        Ok((request.keys.lock.clone(), servers.ask(Lane::Callers, request, until)))
    };
    Ok(side_by_side(keys.iter().map(question).collect(), servers).await)
}

fn connections(servers: &Servers<Os>) -> Vec<Arc<Connection>> {
    servers.nodes().iter().filter_map(|node| node.current(Lane::Callers)).collect()
}

/// All answers, in order. Everything is written before the first answer is waited for.
async fn side_by_side<F>(
    questions: Vec<Result<(Key, F), Error>>,
    servers: &Servers<Os>,
) -> Vec<Result<Inspection, Error>>
where
    F: Future<Output = Response> + Unpin,
{
    let mut places: Vec<_> = questions.into_iter().map(Place::of).collect();
    poll_fn(|cx| {
        let connections = connections(servers);
        // A blocking caller reads one connection while it waits, and that shard may be silent.
        connections.iter().for_each(|connection| connection.read_if_idle());
        let mut poll = || {
            let mut is_open = false;
            for place in &mut places {
                let Place::Open(key, question) = place else { continue };
                match Pin::new(question).poll(cx) {
                    Poll::Pending => is_open = true,
                    Poll::Ready(answered) => {
                        let seen = answered.reply.and_then(|value| Inspected::parse(&value));
                        let named = |fault| Error::of_fault(Some(key), fault);
                        *place = Place::Closed(seen.map(Inspection::from).map_err(named));
                    }
                }
            }
            if is_open { Poll::Pending } else { Poll::Ready(()) }
        };
        match connections.first() {
            Some(connection) => connection.together(poll),
            None => poll(),
        }
    })
    .await;
    places.into_iter().filter_map(Place::answer).collect()
}

/// One question, or its answer.
#[allow(clippy::large_enum_variant, reason = "a question on its way is as large")]
enum Place<F> {
    Open(Key, F),
    Closed(Result<Inspection, Error>),
}

impl<F> Place<F> {
    fn of(question: Result<(Key, F), Error>) -> Self {
        question.map_or_else(|error| Self::Closed(Err(error)), |(key, ask)| Self::Open(key, ask))
    }

    fn answer(self) -> Option<Result<Inspection, Error>> {
        match self {
            Self::Open(..) => None,
            Self::Closed(answer) => Some(answer),
        }
    }
}
