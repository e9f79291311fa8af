//! Composes the message of a [`Fault`], and records where its parts are, so that nobody searches
//! for them. They are positions because [`FaultDetails`](super::FaultDetails) is `Copy`.

use super::remedy::{self, Remedy};
use super::server_error::{self, ServerError, Symptoms};
use super::{Fault, FaultDetails, FaultKind};
use crate::text::{HINT, printable, split_hint};
use std::fmt;
use std::ops::Range;

// A server's text ends up in terminals and logs, so the constructors of `Fault` escape and cut it.
const MAX_CODE_BYTES: usize = 32;
const MAX_SERVER_ERROR_BYTES: usize = 512;
const MAX_MESSAGE_BYTES: usize = 2048;

/// A range of bytes in a message. It is empty if the message lacks the part.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Span {
    start: u16,
    len: u16,
}

impl Span {
    /// A part beyond the first 64 KiB counts as missing.
    fn of(range: Range<usize>) -> Self {
        match (range.start.try_into(), range.len().try_into()) {
            (Ok(start), Ok(len)) => Self { start, len },
            _ => Self::default(),
        }
    }

    fn range(self) -> Range<usize> {
        self.start.into()..usize::from(self.start) + usize::from(self.len)
    }

    /// Also `None` if a program has shortened the public `message`.
    fn text_in(self, message: &str) -> Option<&str> {
        message.get(self.range()).filter(|text| !text.is_empty())
    }
}

/// Where the parts of a message are.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Parts {
    /// The slot of a redirect, or the key that an ACL denies.
    subject: Span,
    /// The address of a redirect.
    address: Span,
    /// The [`HINT`] between the facts and the advice.
    separator: Span,
    /// The advice that [`FaultDetails::remedy`] names.
    remedy: Span,
}

impl Fault {
    /// A local fault, without an error code. `message` may end in a hint.
    pub fn new(kind: FaultKind, message: impl Into<String>) -> Self {
        let details = FaultDetails::default();
        Self { kind, code: "".into(), message: String::new(), details }
            .reworded(printable(&message.into(), MAX_MESSAGE_BYTES))
    }

    /// The fault of a server's error reply.
    pub fn of_server(error: &str) -> Self {
        let ServerError { kind, code, detail } = ServerError::parse(error);
        let (remedy, advice) = remedy::of(code, detail);
        let code = printable(code, MAX_CODE_BYTES);
        let mut text = format!("{code} {}", printable(detail, MAX_SERVER_ERROR_BYTES));
        let details = FaultDetails { symptoms: Symptoms::of(&text), ..FaultDetails::default() };
        if remedy.is_some() || advice.is_some() {
            text.truncate(text.trim_end_matches('.').len());
        }
        let named = server_error::named_in(&code, &text).unwrap_or_default();
        let mut fault = Self { kind, code: code.into(), message: String::new(), details };
        fault.set_message(text);
        fault.details.parts.subject = Span::of(named.subject);
        fault.details.parts.address = Span::of(named.address);
        if let Some(remedy) = remedy {
            fault.details.remedy = Some(remedy);
            fault.details.parts.remedy = fault.push_advice(remedy.text());
        }
        if let Some(advice) = advice {
            fault.push_advice(&advice);
        }
        fault
    }

    /// One fault for several `causes`, whose facts follow `summary`. It has each piece of their
    /// advice once. It keeps a rejected certificate, a limit of the host, an auth failure or a
    /// missing acknowledgement that any of them has.
    pub fn joined<'a>(
        kind: FaultKind,
        summary: &str,
        causes: impl IntoIterator<Item = &'a Self>,
    ) -> Self {
        let fault = Self::new(kind, summary).with_causes(causes);
        let shown = printable(&fault.message, MAX_MESSAGE_BYTES);
        if shown == fault.message { fault } else { fault.reworded(shown) }
    }

    /// As [`joined`](Self::joined), with this fault in the place of the summary.
    pub(crate) fn with_causes<'a>(self, causes: impl IntoIterator<Item = &'a Self>) -> Self {
        let mut causes = causes.into_iter();
        let Some(first) = causes.next() else { return self };
        causes.fold(self.append("", first), Self::and)
    }

    /// Adds the facts and the advice of `other`, as [`joined`](Self::joined) does.
    #[must_use]
    pub fn and(self, other: &Self) -> Self {
        self.append("; ", other)
    }

    fn append(mut self, separator: &str, other: &Self) -> Self {
        let end = self.facts().len();
        self.splice(end..end, &[separator, other.facts()].concat());
        for piece in other.hint().into_iter().flat_map(|hint| hint.split("; ")) {
            if self.hint().is_some_and(|hint| hint.split("; ").any(|known| known == piece)) {
                continue;
            }
            let span = self.push_advice(piece);
            let is_remedy = other.details.parts.remedy.text_in(&other.message) == Some(piece);
            if is_remedy && self.details.remedy.is_none() {
                self.details.remedy = other.details.remedy;
                self.details.parts.remedy = span;
            }
        }
        self.details.has_rejected_certificate |= other.details.has_rejected_certificate;
        self.details.has_host_limit |= other.details.has_host_limit;
        self.details.has_auth_failure |= other.includes_auth_failure();
        self.details.lacks_acknowledgement |= other.details.lacks_acknowledgement;
        self
    }

    /// The same fault with another `message`, which may end in a hint.
    #[must_use]
    pub fn reworded(mut self, message: String) -> Self {
        self.details.remedy = None;
        self.set_message(message);
        self
    }

    /// The message without its hint.
    pub fn facts(&self) -> &str {
        let end = self.details.parts.separator.range().start;
        if self.hint().is_some() { &self.message[..end] } else { &self.message }
    }

    /// The advice at the end of the message.
    pub fn hint(&self) -> Option<&str> {
        let separator = self.details.parts.separator;
        separator.text_in(&self.message).map(|_| &self.message[separator.range().end..])
    }

    /// The address in `MOVED 3999 127.0.0.1:6381`, or in ASK.
    pub(crate) fn redirect_address(&self) -> Option<&str> {
        self.details.parts.address.text_in(&self.message)
    }

    /// Adds `advice` to the message's hint.
    #[must_use]
    pub fn with_hint(mut self, advice: &str) -> Self {
        self.push_advice(advice);
        self
    }

    /// Prefixes the message with the place where the fault occurred.
    pub fn at(mut self, place: impl fmt::Display) -> Self {
        let place = printable(&place.to_string(), MAX_SERVER_ERROR_BYTES);
        self.splice(0..0, &format!("{place}: "));
        self
    }

    /// Removes the advice to allow plain commands, for a request that only a script can execute.
    #[must_use]
    pub fn without_remedy_of_commands(self) -> Self {
        self.with_remedy(Remedy::Commands, remedy::SCRIPTS_ONLY)
    }

    /// Replaces the advice to use a cluster's scheme, for a client that has it.
    #[must_use]
    pub fn in_cluster(self) -> Self {
        self.with_remedy(Remedy::Scheme, remedy::IN_CLUSTER)
    }

    /// Replaces the advice for a refused login, for a client that knows where its login is from.
    #[must_use]
    pub fn with_remedy_of_login(self, advice: &str) -> Self {
        self.with_remedy(Remedy::Login, advice)
    }

    /// Removes the slot or the key that the server has named. A log tells outages apart by their
    /// text, which must therefore be the same for all locks.
    #[must_use]
    pub fn for_any_key(mut self) -> Self {
        let general = match &*self.code {
            "MOVED" => "to",
            "ASK" => "at",
            _ => "...",
        };
        let subject = std::mem::take(&mut self.details.parts.subject);
        self.replace(subject, general);
        self
    }

    fn with_remedy(mut self, replaced: Remedy, advice: &str) -> Self {
        if self.details.remedy.take_if(|remedy| *remedy == replaced).is_some() {
            let span = std::mem::take(&mut self.details.parts.remedy);
            self.replace(span, advice);
        }
        self
    }

    /// Takes a text from outside, and is the only place that looks for a hint in it.
    fn set_message(&mut self, message: String) {
        let separator = match split_hint(&message) {
            (facts, Some(_)) => Span::of(facts.len()..facts.len() + HINT.len()),
            (_, None) => Span::default(),
        };
        self.details.parts = Parts { separator, ..Parts::default() };
        self.message = message;
    }

    /// Returns where `advice` now is.
    fn push_advice(&mut self, advice: &str) -> Span {
        let end = self.message.len();
        if self.hint().is_some() {
            self.message.push_str("; ");
        } else {
            self.message.push_str(HINT);
            self.details.parts.separator = Span::of(end..self.message.len());
        }
        let start = self.message.len();
        self.message.push_str(advice);
        Span::of(start..self.message.len())
    }

    fn replace(&mut self, part: Span, text: &str) {
        if part.text_in(&self.message).is_some() {
            self.splice(part.range(), text);
        }
    }

    /// Replaces `range` of the message by `text`, and moves the parts behind it.
    fn splice(&mut self, range: Range<usize>, text: &str) {
        let Parts { subject, address, separator, remedy } = &mut self.details.parts;
        let moved = |at: usize| at - range.len() + text.len();
        for part in [subject, address, separator, remedy] {
            let Range { start, end } = part.range();
            if start < end && start >= range.end {
                *part = Span::of(moved(start)..moved(end));
            }
        }
        self.message.replace_range(range, text);
    }
}
