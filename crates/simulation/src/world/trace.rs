//! The human-readable log of a run. Lines are formatted only if tracing is on.

use crate::time::{MILLISECOND, Nanos};
use crate::world::message::Call;
use crate::world::transcript::Transcript;
use redismutex_core::protocol::Command;
use redismutex_testkit::{PublishedMessage, Reply};
use std::collections::VecDeque;

#[derive(Default)]
pub(crate) struct Trace {
    /// How many of the last lines are kept; `None` if tracing is off.
    pub(crate) limit: Option<usize>,
    pub(crate) lines: VecDeque<String>,
    /// Replaces the lines, once a scene has begun it.
    pub(crate) transcript: Option<Transcript>,
}

impl Trace {
    /// A trace that keeps the last `lines` lines.
    pub(crate) fn of_last(lines: usize) -> Self {
        Self { limit: Some(lines), ..Self::default() }
    }

    pub(crate) fn line(&mut self, now: Nanos, text: &str) {
        if Some(self.lines.len()) == self.limit {
            self.lines.pop_front();
        }
        let (ms, ns) = (now / MILLISECOND, now % MILLISECOND);
        self.lines.push_back(format!("{ms:>7}.{ns:06} ms  {text}\n"));
    }

    pub(crate) fn text(&self) -> String {
        match &self.transcript {
            Some(transcript) => transcript.text.clone(),
            None => self.lines.iter().map(String::as_str).collect(),
        }
    }
}

/// Formats a request, its reply and the messages that it published.
pub(crate) fn describe(call: &Call, reply: &Reply, published: &[PublishedMessage]) -> String {
    let asked = match call {
        Call::Script { script, mode, request } => {
            let lock = &request.keys.lock;
            let command = match &request.command {
                Command::Acquire { token, expiry, entry, ticket, .. } => {
                    let queues = entry.is_some();
                    format!(
                        "acquire {lock} {token} for {expiry:?}, queues {queues}, ticket {ticket}"
                    )
                }
                Command::Renew { token, expiry } => {
                    format!("renew {lock} {token} to {expiry:?}")
                }
                Command::Confirm { token, .. } => format!("confirm {lock} {token}"),
                Command::Reclaim { token, expiry, lost, only_renews, .. } => format!(
                    "reclaim {lock} from {lost} as {token} for {expiry:?}, only renews {only_renews}"
                ),
                Command::Extend { token, expiry, .. } => {
                    format!("extend {lock} {token} to {expiry:?}")
                }
                Command::Release { token, entry, .. } => {
                    format!("release {lock} {token}, queued {}", entry.is_some())
                }
                Command::StoreResult { token, .. } => format!("store {lock} as {token}"),
                Command::Invalidate => format!("invalidate {lock}"),
                Command::Inspect { .. } => format!("inspect {lock}"),
                Command::OnceBegin { token, .. } => {
                    format!("begin the run of {lock} as {token}")
                }
                Command::OnceEnd { token, .. } => format!("end the run of {lock} as {token}"),
            };
            format!("{command} ({script:?}, {mode:?})")
        }
        Call::Command(argv) => argv
            .iter()
            .map(|word| match word.len() {
                ..200 => String::from_utf8_lossy(word).into_owned(),
                length => format!("<{length} bytes>"),
            })
            .collect::<Vec<_>>()
            .join(" "),
        Call::CompareAndDelete { token, .. } => format!("delete the record of {token}"),
    };
    let pushes: String = published
        .iter()
        .map(|it| {
            let (channel, message) =
                (String::from_utf8_lossy(&it.channel), String::from_utf8_lossy(&it.message));
            format!(", publishes {message:?} on {channel}")
        })
        .collect();
    format!("{asked}: {reply:?}{pushes}")
}
