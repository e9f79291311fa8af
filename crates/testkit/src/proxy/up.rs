//! Forwards requests from client to server. Actions on replies are queued in
//! [`Pending`](super::pending::Pending) for the thread that forwards replies.

use std::net::{Shutdown, TcpStream};
use std::sync::Arc;
use std::time::Instant;

use super::link::{self, Link};
use super::pending::Plan;
use super::rule::{Action, ActiveRule};
use super::shared::{Closed, Direction};
use crate::resp;

enum Stop {
    /// The client has closed its side.
    ClientGone,
    Closed,
    /// All further data is discarded.
    Silent,
    /// The connection is to be closed when the reply to the last request arrives.
    LastRequest,
}

impl From<Closed> for Stop {
    fn from(_: Closed) -> Self {
        Stop::Closed
    }
}

/// Forwards requests until one side closes.
pub(super) fn run(link: &Link) {
    let Some(server) = link.server() else { return };
    let mut pump = Pump {
        link,
        server,
        buf: Vec::new(),
        out: Vec::new(),
        sending: Vec::new(),
        arrived: Instant::now(),
    };
    let stop = loop {
        if let Err(stop) = pump.step() {
            break stop;
        }
    };
    match stop {
        Stop::Closed => return,
        Stop::LastRequest => {
            let _ = link.shared.pause(link, None, |_| false);
            return;
        }
        Stop::Silent => discard(&link.client),
        Stop::ClientGone => {}
    }
    // Pass the client's close on, after the same delays and blackholes as data.
    if link.pass(Direction::ToServer, Instant::now()).is_ok() {
        let _ = server.shutdown(Shutdown::Write);
    }
}

fn discard(client: &TcpStream) {
    let mut chunk = [0; 4096];
    while link::read(client, &mut chunk) > 0 {}
}

struct Pump<'a> {
    link: &'a Link,
    server: &'a TcpStream,
    /// Bytes that are not parsed yet.
    buf: Vec<u8>,
    /// The bytes for the next flush, and their parsed requests.
    out: Vec<u8>,
    sending: Vec<Vec<Vec<u8>>>,
    /// The time of the last read.
    arrived: Instant,
}

impl Pump<'_> {
    /// Reads once and handles every request that is complete.
    fn step(&mut self) -> Result<(), Stop> {
        let mut chunk = [0; 16 * 1024];
        let taken = link::read(&self.link.client, &mut chunk);
        self.arrived = Instant::now();
        if taken == 0 {
            // The client has closed its side, so forward any incomplete request as it is.
            self.out.append(&mut self.buf);
            self.flush()?;
            return Err(Stop::ClientGone);
        }
        self.buf.extend_from_slice(&chunk[..taken]);
        let mut at = 0;
        loop {
            match resp::request(&self.buf[at..]) {
                Ok(None) => break,
                Ok(Some((args, taken))) => {
                    let raw = self.buf[at..at + taken].to_vec();
                    at += taken;
                    self.request(args, &raw)?;
                }
                Err(error) => {
                    eprintln!("fault proxy: the client's bytes are {error}");
                    self.link.close();
                    return Err(Stop::Closed);
                }
            }
        }
        self.buf.drain(..at);
        self.flush()
    }

    fn request(&mut self, args: Vec<Vec<u8>>, raw: &[u8]) -> Result<(), Stop> {
        let shared = &self.link.shared;
        shared.update(|state| state.requests += 1);
        match shared.rule_for(|rule| rule.applies_to_request(&args)) {
            None => self.forward(args, raw, Plan::Pass),
            Some(rule) => {
                // Send the earlier requests first, so that the rule does not affect them.
                self.flush()?;
                self.act(&rule, args, raw)?;
            }
        }
        Ok(())
    }

    fn act(&mut self, rule: &Arc<ActiveRule>, args: Vec<Vec<u8>>, raw: &[u8]) -> Result<(), Stop> {
        match rule.action() {
            Action::DropRequest => {
                self.link.shared.fired(rule);
                return Err(Stop::Silent);
            }
            Action::CloseBefore => {
                self.link.shared.fired(rule);
                self.link.close();
                return Err(Stop::Closed);
            }
            Action::DelayRequest(delay) => {
                self.link.delay(rule, delay)?;
                self.forward(args, raw, Plan::Pass);
            }
            Action::HoldRequest => {
                self.link.hold(rule)?;
                self.forward(args, raw, Plan::Pass);
            }
            Action::DuplicateRequest => {
                self.forward(args.clone(), raw, Plan::Pass);
                self.forward(args, raw, Plan::Discard);
                self.link.shared.fired(rule);
            }
            Action::CloseAfterForward | Action::ResetAfterForward => {
                self.forward(args, raw, Plan::Act(Arc::clone(rule)));
                self.flush()?;
                return Err(Stop::LastRequest);
            }
            // Send `PING` instead and replace its reply, which keeps the replies in order.
            Action::Refuse(_) | Action::Answer(_) => {
                let raw = resp::encode(&["PING"]);
                self.forward(vec![b"PING".to_vec()], &raw, Plan::Act(Arc::clone(rule)));
            }
            Action::DropReply
            | Action::DelayReply(_)
            | Action::HoldReply
            | Action::TruncateReply(_) => self.forward(args, raw, Plan::Act(Arc::clone(rule))),
        }
        Ok(())
    }

    fn forward(&mut self, args: Vec<Vec<u8>>, raw: &[u8], plan: Plan) {
        self.link.pending().expect(&args, plan);
        self.out.extend_from_slice(raw);
        self.sending.push(args);
    }

    fn flush(&mut self) -> Result<(), Stop> {
        if self.out.is_empty() {
            return Ok(());
        }
        self.link.pass(Direction::ToServer, self.arrived)?;
        // Log before writing: a test that has a reply must find the request in the log.
        self.link.shared.log_all(std::mem::take(&mut self.sending));
        // If the server is gone, leave the link open: the reply thread may have more to deliver.
        self.link.write(self.server, &self.out).map_err(|_| Stop::Silent)?;
        self.out.clear();
        Ok(())
    }
}
