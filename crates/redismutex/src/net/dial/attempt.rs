//! A connection attempt that runs on the reactor while its caller waits.

use super::{DialResult, DialTarget};
use crate::net::connection::{ActiveReader, Connection};
use crate::net::connector::{Connector, Progress};
use crate::net::oneshot::Oneshot;
use crate::sys::pacing::LastReplyGetter;
use crate::sys::reactor::TaskHandle;
use redismutex_core::Instant;
use redismutex_core::engine::{ConnectOptions, Connection as _, DialStage};
use redismutex_core::protocol::Fault;
use redismutex_core::sync::{Mutex, lock, may_wake};
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

/// Registers a connection with an external event loop after the handshake.
pub(crate) type AttachCallback = Box<dyn FnOnce(&Arc<Connection>) -> io::Result<()> + Send>;

/// An attempt to open a connection. Dropping this future cancels it.
pub(crate) struct ConnectAttempt {
    outcome: Arc<Oneshot<DialResult>>,
    task: Option<TaskHandle>,
    progress: Arc<Mutex<Progress>>,
}

impl ConnectAttempt {
    /// Starts the attempt. Without `attach`, the reactor or the waiting threads read the
    /// connection.
    pub(crate) fn new(
        connector: Connector,
        target: DialTarget,
        options: ConnectOptions,
        read_by: ActiveReader,
        attach: Option<AttachCallback>,
    ) -> Self {
        let outcome = Oneshot::new();
        let progress = connector.progress.clone();
        let reactor = connector.reactor.clone();
        let put = outcome.clone();
        let task = reactor.spawn(async move {
            let server = target.to_string();
            if options.is_repeated {
                let step = "earlier attempts failed, and the next was not yet due";
                connector.set_stage(DialStage::Delayed, step);
                connector.pacing.turn(&server, &connector.timer).await;
                connector.set_step("");
            }
            let opened = super::open(&connector, &target, &options).await;
            match &opened {
                Ok(connection) => connector.pacing.opened(&server, last_reply(connection)),
                Err(_) => connector.pacing.failed(&server),
            }
            close(put.put(opened.map(|connection| hand_over(connection, read_by, attach))));
        });
        Self { outcome, task: Some(task), progress }
    }

    pub(crate) fn step(&self) -> String {
        lock(&self.progress).step.clone()
    }

    pub(crate) fn last_reply(&self) -> Option<Instant> {
        lock(&self.progress).last_reply
    }

    pub(crate) fn looked_up(&self) -> Option<Instant> {
        lock(&self.progress).looked_up
    }

    pub(crate) fn wrong_setting(&self) -> Option<Fault> {
        lock(&self.progress).wrong_setting.clone()
    }

    pub(crate) fn stage(&self) -> DialStage {
        lock(&self.progress).stage
    }
}

/// Returns a callback for the time of the last reply. It does not keep the connection alive.
fn last_reply(connection: &Arc<Connection>) -> LastReplyGetter {
    let activity = Arc::downgrade(&connection.activity);
    Box::new(move || {
        let activity = activity.upgrade().filter(|it| !it.is_closed())?;
        Some(activity.last_reply())
    })
}

/// Passes the connection to its reader. The reactor remains the reader if `attach` fails.
fn hand_over(
    connection: Arc<Connection>,
    by: ActiveReader,
    attach: Option<AttachCallback>,
) -> Arc<Connection> {
    connection.set_read_by(by);
    if attach.is_some_and(|attach| !can_attach(&connection, attach)) {
        connection.set_read_by(ActiveReader::Reactor);
    }
    connection
}

/// Calls `attach` and returns whether it succeeded. A panic counts as a failure, because tokio
/// panics in a runtime without an I/O driver.
pub(crate) fn can_attach(
    connection: &Arc<Connection>,
    attach: impl FnOnce(&Arc<Connection>) -> io::Result<()>,
) -> bool {
    matches!(catch_unwind(AssertUnwindSafe(|| attach(connection))), Ok(Ok(())))
}

impl Future for ConnectAttempt {
    type Output = DialResult;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<DialResult> {
        let outcome = self.outcome.poll(cx);
        if outcome.is_ready() {
            self.task = None;
        }
        outcome
    }
}

impl Drop for ConnectAttempt {
    fn drop(&mut self) {
        may_wake();
        let Some(task) = &self.task else { return };
        task.cancel();
        close(self.outcome.abandon());
    }
}

fn close(unwanted: Option<DialResult>) {
    if let Some(Ok(connection)) = unwanted {
        connection.close("the attempt was cancelled");
    }
}
