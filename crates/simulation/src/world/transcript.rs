//! A short account of a scene for the manual: one line for each request, in the manual's words.

use crate::time::{Nanos, SECOND};
use crate::world::message::{Call, value};
use redismutex_core::protocol::failover::EraReport;
use redismutex_core::protocol::{AcquireReply, BusyReply, Command, Push};
use redismutex_testkit::{PublishedMessage, Reply};
use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::time::Duration;

pub(crate) struct Transcript {
    begun: Nanos,
    pub(crate) text: String,
    /// The processes and servers between which a proof has sent INFO.
    readings: BTreeSet<(usize, usize)>,
    has_ended: bool,
}

/// A request that a server has answered.
pub(crate) struct ServedRequest<'a> {
    pub(crate) process: usize,
    pub(crate) server: usize,
    pub(crate) call: &'a Call,
    pub(crate) reply: &'a Reply,
    pub(crate) published: &'a [PublishedMessage],
}

impl Transcript {
    pub(crate) fn new(begun: Nanos) -> Self {
        Self { begun, text: String::new(), readings: BTreeSet::new(), has_ended: false }
    }

    pub(crate) fn end(&mut self) {
        self.has_ended = true;
    }

    pub(crate) fn add_line(&mut self, now: Nanos, line: &str) {
        if self.has_ended {
            return;
        }
        let seconds = (now - self.begun) as f64 / SECOND as f64;
        let _ = writeln!(self.text, "{seconds:4.1} s  {}", line.trim_end());
    }

    /// Leaves out the loading of scripts, the requests that a batch has skipped, and the repeated
    /// reads of a proof.
    pub(crate) fn add_request(&mut self, now: Nanos, served: &ServedRequest<'_>) {
        let is_unknown_script =
            matches!(served.reply, Reply::Error(text) if text.starts_with("NOSCRIPT"));
        let is_skipped = matches!((served.call, served.reply), (Call::Script { .. }, Reply::Nil));
        if is_unknown_script || is_skipped {
            return;
        }
        let Some(name) = name_of(served.call) else { return };
        if served.call.is_plain_info() && !self.readings.insert((served.process, served.server)) {
            return;
        }
        let client = ["A", "B", "C"][served.process];
        let server = served.server + 1;
        let outcome = outcome_of(&name, served.reply) + message_in(served.published);
        self.add_line(now, &format!("{client} -> {server}  {name:<19} {outcome}"));
    }
}

fn name_of(call: &Call) -> Option<String> {
    let argv = match call {
        Call::Command(argv) => argv,
        Call::CompareAndDelete { .. } => return None,
        Call::Script { request, .. } => {
            let verb = match &request.command {
                Command::Acquire { entry: None, .. } => "acquire",
                Command::Acquire { entry: Some(_), .. } => "acquire, queue",
                Command::Renew { .. } => "renew",
                Command::Confirm { .. } => "confirm",
                Command::Extend { .. } => "extend",
                Command::Release { .. } => "release",
                other => unreachable!("no transcript has {other:?}"),
            };
            return Some(verb.to_owned());
        }
    };
    let words = argv.iter().take(2).map(|word| String::from_utf8_lossy(word));
    Some(match &*argv[0] {
        b"SCRIPT" | b"TIME" => return None,
        _ if call.is_plain_info() => "INFO, TIME".to_owned(),
        _ if call.is_proof() => "prove".to_owned(),
        _ if call.keeps_cut_record() => "read_replicas".to_owned(),
        // Of the other two scripts, `check_era.lua` is the one with a single key.
        b"EVAL" | b"EVALSHA" if argv[2] == b"1" => "check_era".to_owned(),
        b"EVAL" | b"EVALSHA" => "restore".to_owned(),
        _ => words.collect::<Vec<_>>().join(" "),
    })
}

fn outcome_of(name: &str, reply: &Reply) -> String {
    let value = match value(reply.clone()) {
        Ok(value) => value,
        Err(fault) => return fault.code.to_string(),
    };
    let seconds = |left: Duration| match left.as_millis() {
        ms @ ..100 => format!("{ms} ms"),
        _ => format!("{:.1} s", left.as_secs_f64()),
    };
    match name {
        "acquire" | "acquire, queue" => match AcquireReply::parse(&value) {
            Ok(AcquireReply::Granted(_)) => "granted".to_owned(),
            Ok(AcquireReply::Busy(BusyReply { pause_left: Some(left), .. })) => {
                format!("paused for {}", seconds(left))
            }
            _ => "busy".to_owned(),
        },
        "check_era" => match EraReport::parse(&value) {
            Some(EraReport { left, .. }) if left.is_zero() => "no pause".to_owned(),
            Some(EraReport { left, .. }) => format!("pause, {} left", seconds(left)),
            None => "no report".to_owned(),
        },
        _ => match reply.int() {
            Some(0) => "refused".to_owned(),
            Some(_) => "done".to_owned(),
            None => String::new(),
        },
    }
}

fn message_in(published: &[PublishedMessage]) -> &'static str {
    let mut pushes = published.iter().filter_map(|it| Push::parse(&it.message));
    if pushes.any(|push| !push.is_hint()) { ", publishes a grant" } else { "" }
}
