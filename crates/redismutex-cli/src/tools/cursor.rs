//! One iteration of SCAN over the keys of a server, step by step, within limits.

use crate::exit::{Failure, OTHER, fault_of, without_hint};
use redismutex::blocking::Server;
use redismutex::{Error, Value};
use redismutex_core::protocol::Fault;
use redismutex_core::text::with_hint;
use std::collections::{BTreeSet, HashSet};
use std::hash::BuildHasher as _;

/// SCAN's COUNT: large enough to be quick, yet only about a millisecond of server time.
pub(super) const KEYS_PER_STEP: usize = 2000;
/// The limit on SCAN calls, enough for 20 million keys. It is raised if DBSIZE reports more keys.
const MAX_SCAN_STEPS: usize = 10_000;
const KEYS_PER_EXTRA_STEP: usize = 100;
/// The memory limit for the keys of one scan, and the overhead counted for each key.
const MAX_SCAN_MIB: usize = 256;
const BYTES_PER_KEY: usize = 64;

/// The state of one iteration of SCAN.
#[derive(Default)]
pub(super) struct ScanCursor {
    /// The keys found so far. They are a set, as SCAN may repeat a key.
    pub(super) keys: BTreeSet<Vec<u8>>,
    bytes: usize,
    /// The cursor of the next step; `None` before the first.
    next: Option<Vec<u8>>,
    /// The hashes of all cursors so far.
    cursors: HashSet<u64>,
    extra_steps: usize,
}

impl ScanCursor {
    /// Sends one SCAN with the arguments `filter`. Returns whether the iteration is complete.
    pub(super) fn step(&mut self, server: &Server, filter: &[Vec<u8>]) -> Result<bool, Failure> {
        let count = KEYS_PER_STEP.to_string();
        let cursor = self.next.as_deref().unwrap_or(b"0");
        let mut args: Vec<&[u8]> = vec![b"SCAN", cursor, b"COUNT", count.as_bytes()];
        args.extend(filter.iter().map(Vec::as_slice));
        let (next, found) = parts(server.command(&args).map_err(failure_of_scan)?)?;
        for key in found {
            let size = key.len() + BYTES_PER_KEY;
            self.bytes += if self.keys.insert(key) { size } else { 0 };
        }
        if self.bytes > MAX_SCAN_MIB << 20 {
            let text = format!("SCAN found over {MAX_SCAN_MIB} MiB of keys: narrow the pattern");
            return Err(Failure::new(OTHER, text));
        }
        if next == b"0" {
            return Ok(true);
        }
        if !self.cursors.insert(self.cursors.hasher().hash_one(&next)) {
            return Err(endless("the server repeats a cursor"));
        }
        if self.cursors.len() == MAX_SCAN_STEPS
            && let Ok(Value::Int(size)) = server.command(&["DBSIZE"])
        {
            self.extra_steps = usize::try_from(size).unwrap_or(0) / KEYS_PER_EXTRA_STEP;
        }
        let max_steps = MAX_SCAN_STEPS + self.extra_steps;
        if self.cursors.len() >= max_steps {
            return Err(endless(&format!("{max_steps} steps are more than DBSIZE explains")));
        }
        self.next = Some(next);
        Ok(false)
    }

    /// About how many keys the server has examined in the steps before the last.
    pub(super) fn examined(&self) -> usize {
        self.cursors.len() * KEYS_PER_STEP
    }
}

/// Checks that the server answers SCAN.
pub(super) fn probe(server: &Server) -> Result<(), Failure> {
    parts(server.command(&["SCAN", "0", "COUNT", "1"]).map_err(failure_of_scan)?).map(drop)
}

/// The library's hint for a denied command names those of a lock, and no lock needs SCAN.
fn failure_of_scan(error: Error) -> Failure {
    let is_denied = fault_of(&error).is_some_and(Fault::is_acl_denial_of_command);
    let message = is_denied.then(|| with_hint(&without_hint(&error), "allow this user +scan"));
    let failure = Failure::from(error);
    Failure { message: message.unwrap_or(failure.message), ..failure }
}

fn endless(why: &str) -> Failure {
    let remedy = "if a proxy is in front of the server, connect to the server itself";
    Failure::new(OTHER, format!("SCAN does not end: {why}; {remedy}"))
}

/// The cursor and the keys of a reply to SCAN.
fn parts(reply: Value) -> Result<(Vec<u8>, Vec<Vec<u8>>), Failure> {
    if let Value::List(parts) = reply
        && let Ok([Value::Bytes(next), Value::List(found)]) = <[Value; 2]>::try_from(parts)
    {
        let found = found.into_iter().filter_map(|item| match item {
            Value::Bytes(key) => Some(key),
            _ => None,
        });
        return Ok((next, found.collect()));
    }
    Err(Failure::new(OTHER, "unexpected reply to SCAN (is there a proxy in front of the server?)"))
}
