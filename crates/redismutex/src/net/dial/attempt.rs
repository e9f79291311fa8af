//! A connection attempt that runs on the reactor while its caller waits.

use super::{Outcome, Target};
use crate::net::connection::{Connection, ReadBy};
use crate::net::connector::Connector;
use crate::net::oneshot::Oneshot;
use crate::sys::pacing::LastReply;
use crate::sys::reactor::TaskHandle;
use redismutex_core::engine::{ConnectOptions, Connection as _, lock};
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};

/// Registers a connection with an external event loop after the handshake.
pub(crate) type Attach = Box<dyn FnOnce(&Arc<Connection>) -> io::Result<()> + Send>;

/// A connection attempt on the reactor's thread. Dropping it cancels the attempt.
pub(crate) struct Dial {
    outcome: Arc<Oneshot<Outcome>>,
    task: Option<TaskHandle>,
    step: Arc<Mutex<String>>,
}

impl Dial {
    /// Starts the attempt. Without `attach`, the reactor or the waiting threads read the
    /// connection.
    pub(crate) fn new(
        connector: Connector,
        target: Target,
        options: ConnectOptions,
        read_by: ReadBy,
        attach: Option<Attach>,
    ) -> Self {
        let (outcome, step) = (Oneshot::new(), connector.step.clone());
        let (reactor, put) = (connector.reactor.clone(), outcome.clone());
        let task = reactor.spawn(async move {
            let server = target.to_string();
            if options.is_repeated {
                connector.set_step("the pause after attempts that failed");
                connector.pacing.turn(&server, &connector.timer).await;
            }
            let opened = super::open(&connector, &target, &options).await;
            match &opened {
                Ok(connection) => connector.pacing.opened(&server, last_reply(connection)),
                Err(_) => connector.pacing.failed(&server),
            }
            close(put.put(opened.map(|connection| hand_over(connection, read_by, attach))));
        });
        Self { outcome, task: Some(task), step }
    }

    pub(crate) fn step(&self) -> String {
        lock(&self.step).clone()
    }
}

/// Returns a callback for the time of the last reply. It does not keep the connection alive.
fn last_reply(connection: &Arc<Connection>) -> LastReply {
    let connection = Arc::downgrade(connection);
    Box::new(move || {
        let connection = connection.upgrade().filter(|it| !it.is_closed())?;
        Some(connection.last_reply())
    })
}

/// Passes the connection to its reader. The reactor remains the reader if `attach` fails.
fn hand_over(connection: Arc<Connection>, by: ReadBy, attach: Option<Attach>) -> Arc<Connection> {
    connection.set_read_by(by);
    if attach.is_some_and(|attach| !can_attach(&connection, attach)) {
        connection.set_read_by(ReadBy::Reactor);
    }
    connection
}

/// Calls `attach` and returns whether it succeeded. Catches the panic of tokio without I/O driver.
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
        connection.close("the attempt was cancelled");
    }
}
