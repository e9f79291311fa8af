//! The statistics of a run.

use crate::time::{MILLISECOND, Nanos, SECOND};
use std::fmt;

/// Counters and maxima of one or more runs.
#[derive(Clone, Copy, Debug, Default)]
pub struct Tally {
    pub(crate) simulated: Nanos,
    /// Events in virtual time: arrivals, timers, task polls and faults.
    pub events: u64,
    pub scripts: u64,
    /// Locks that the engine acquired.
    pub acquisitions: u64,
    /// Locks that the driver for the user's own client acquired.
    pub external_acquisitions: u64,
    /// Leases that the driver for the user's own client renewed.
    pub external_renewals: u64,
    /// Locks that a release handed to a waiter by a message.
    pub by_message: u64,
    pub(crate) given_up: u64,
    pub(crate) cancelled: u64,
    pub(crate) renewals: u64,
    pub(crate) extensions: u64,
    pub(crate) losses: u64,
    pub crashes: u64,
    pub(crate) pauses: u64,
    pub(crate) cuts: u64,
    pub(crate) stalls: u64,
    pub restarts: u64,
    pub failovers: u64,
    /// The failovers at which a majority had to acknowledge each lease.
    pub(crate) acknowledged: u64,
    pub(crate) refusals: u64,
    /// Slots that moved to another server.
    pub moves: u64,
    /// Requests that the engines sent.
    pub(crate) requests: u64,
    /// The highest request count of a run, in percent of its allowance.
    pub(crate) most_requests: u64,
    /// The longest time that a lock stayed free while a waiter wanted it.
    pub(crate) longest_free: Nanos,
    /// The longest time by which a wait exceeded its block time.
    pub(crate) longest_over: Nanos,
    /// The most connection attempts of one process within a second.
    pub(crate) most_dials: usize,
}

impl Tally {
    pub(crate) fn seconds(&self) -> f64 {
        self.simulated as f64 / SECOND as f64
    }

    pub fn faults(&self) -> u64 {
        let Self { crashes, pauses, cuts, stalls, restarts, failovers, refusals, .. } = self;
        crashes + pauses + cuts + stalls + restarts + failovers + refusals
    }

    pub fn add(&mut self, other: &Self) {
        let sums: [(&mut u64, u64); 22] = [
            (&mut self.simulated, other.simulated),
            (&mut self.events, other.events),
            (&mut self.scripts, other.scripts),
            (&mut self.requests, other.requests),
            (&mut self.acquisitions, other.acquisitions),
            (&mut self.external_acquisitions, other.external_acquisitions),
            (&mut self.external_renewals, other.external_renewals),
            (&mut self.by_message, other.by_message),
            (&mut self.given_up, other.given_up),
            (&mut self.cancelled, other.cancelled),
            (&mut self.renewals, other.renewals),
            (&mut self.extensions, other.extensions),
            (&mut self.losses, other.losses),
            (&mut self.crashes, other.crashes),
            (&mut self.pauses, other.pauses),
            (&mut self.cuts, other.cuts),
            (&mut self.stalls, other.stalls),
            (&mut self.restarts, other.restarts),
            (&mut self.failovers, other.failovers),
            (&mut self.acknowledged, other.acknowledged),
            (&mut self.refusals, other.refusals),
            (&mut self.moves, other.moves),
        ];
        sums.into_iter().for_each(|(sum, part)| *sum += part);
        self.longest_free = self.longest_free.max(other.longest_free);
        self.longest_over = self.longest_over.max(other.longest_over);
        self.most_dials = self.most_dials.max(other.most_dials);
        self.most_requests = self.most_requests.max(other.most_requests);
    }
}

impl fmt::Display for Tally {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { acquisitions, by_message, given_up, cancelled, renewals, losses, .. } = self;
        let Self { crashes, pauses, cuts, stalls, restarts, failovers, refusals, .. } = self;
        let Self { scripts, events, extensions, moves, acknowledged, .. } = self;
        let hours = self.seconds() / 3600.0;
        writeln!(f, "{hours:.1} hours of virtual time, {events} events, {scripts} scripts run")?;
        writeln!(
            f,
            "{acquisitions} acquisitions ({by_message} by message), {given_up} given up, {cancelled} cancelled, \
             {renewals} renewals, {extensions} extensions, {losses} losses"
        )?;
        if self.external_acquisitions > 0 {
            let (acquisitions, renewals) = (self.external_acquisitions, self.external_renewals);
            writeln!(f, "external driver: {acquisitions} acquisitions, {renewals} renewals")?;
        }
        writeln!(
            f,
            "{} faults: {cuts} connections cut, {stalls} stalled, {pauses} pauses, {crashes} crashes, \
             {restarts} restarts, {failovers} failovers ({acknowledged} with acknowledged leases), \
             {refusals} periods of refusals; {moves} slots moved",
            self.faults()
        )?;
        write!(
            f,
            "maxima: a wanted lock was free for {} ms, a wait exceeded its block time by {} ms, \
             a process made {} connection attempts in a second, \
             a run used {} % of its request allowance",
            self.longest_free / MILLISECOND,
            self.longest_over / MILLISECOND,
            self.most_dials,
            self.most_requests
        )
    }
}
