//! An attempt to connect that goes on in the reactor while its caller waits, and what becomes of
//! the connection.

use super::{Outcome, Target};
use crate::net::connection::{Connection, ReadBy};
use crate::net::connector::Connector;
use crate::net::oneshot::Cell;
use crate::sys::pacing::LastReply;
use crate::sys::reactor::TaskId;
use redismutex_core::engine::{ConnectOptions, Connection as _, lock};
use std::future::Future;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};

/// The way in which a connection is given to its readers, once it has been greeted.
pub(crate) type Attach = Box<dyn FnOnce(&Arc<Connection>) -> io::Result<()> + Send>;

/// An attempt to connect, on the reactor's thread. Dropped, it leaves nothing behind.
pub(crate) struct Dial {
    outcome: Arc<Cell<Outcome>>,
    task: Option<TaskId>,
    step: Arc<Mutex<String>>,
}

impl Dial {
    /// Begins. `attach` gives the connection to its readers; `None`: the reactor keeps it, or the
    /// waiting threads read it.
    pub(crate) fn new(
        connector: Connector,
        target: Target,
        opening: ConnectOptions,
        read_by: ReadBy,
        attach: Option<Attach>,
    ) -> Self {
        let (outcome, step) = (Cell::new(), connector.step.clone());
        let (reactor, put) = (connector.reactor.clone(), outcome.clone());
        let task = reactor.spawn(async move {
            let server = target.to_string();
            if opening.is_repeated {
                connector.begins("the pause after attempts that failed");
                connector.pacing.turn(&server, &connector.timer).await;
            }
            let opened = super::open(&connector, &target, &opening).await;
            match &opened {
                Ok(connection) => connector.pacing.opened(&server, last_reply(connection)),
                Err(_) => connector.pacing.failed(&server),
            }
            close(put.put(opened.map(|connection| hand_over(connection, read_by, attach))));
        });
        Self { outcome, task: Some(task), step }
    }

    /// What it waits for.
    pub(crate) fn step(&self) -> String {
        lock(&self.step).clone()
    }
}

/// When a connection last read a reply, for as long as it stands.
fn last_reply(connection: &Arc<Connection>) -> LastReply {
    let connection = Arc::downgrade(connection);
    Box::new(move || {
        let connection = connection.upgrade().filter(|it| !it.is_closed())?;
        Some(connection.last_reply())
    })
}

/// Gives a connection to its readers; the reactor goes on reading where they cannot.
fn hand_over(connection: Arc<Connection>, by: ReadBy, attach: Option<Attach>) -> Arc<Connection> {
    connection.set_read_by(by);
    if attach.is_some_and(|attach| !can_attach(&connection, attach)) {
        connection.set_read_by(ReadBy::Reactor);
    }
    connection
}

/// Gives a connection to an executor, unless that has no I/O of its own, which it may say by a
/// panic.
pub(crate) fn can_attach(
    connection: &Arc<Connection>,
    attach: impl FnOnce(&Arc<Connection>) -> io::Result<()>,
) -> bool {
    matches!(catch_unwind(AssertUnwindSafe(|| attach(connection))), Ok(Ok(())))
}

impl Future for Dial {
    type Output = Outcome;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Outcome> {
        let outcome = self.outcome.poll(cx);
        if outcome.is_ready() {
            self.task = None;
        }
        outcome
    }
}

impl Drop for Dial {
    fn drop(&mut self) {
        let Some(task) = &self.task else { return };
        task.cancel();
        close(self.outcome.abandon());
    }
}

fn close(unwanted: Option<Outcome>) {
    if let Some(Ok(connection)) = unwanted {
        connection.close("nobody wants it any longer");
    }
}
