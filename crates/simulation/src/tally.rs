//! The statistics of a run.

use crate::time::{MILLISECOND, Nanos, SECOND};
use std::fmt;

/// Counters and maxima of one or more runs.
#[derive(Clone, Copy, Debug, Default)]
pub struct Tally {
    pub(crate) simulated: Nanos,
    pub events: u64,
    pub scripts: u64,
    /// Locks that the engine acquired.
    pub acquisitions: u64,
    /// Locks that the external driver acquired.
    pub external_acquisitions: u64,
    /// Leases that the external driver renewed.
    pub external_renewals: u64,
    /// Shares that either of them acquired.
    pub shares: u64,
    /// The shares that were acquired while another one was valid.
    pub joined: u64,
    /// Mutexes that their holder turned into read locks.
    pub downgrades: u64,
    /// Calls of `acquire_all` that got more than one key.
    pub several_keys: u64,
    /// Locks that were held as Python's `Lock` with a `timeout` holds them.
    pub timed_locks: u64,
    /// Restores that the watchdog sent for the block of a timed lock.
    pub block_restores: u64,
    /// Restores that were sent with the extension of a timed lock.
    pub heartbeat_restores: u64,
    /// Restores that the watchdog sent for a timed lock outside a block.
    pub bare_restores: u64,
    /// Extensions by the owner token alone that succeeded.
    pub token_extensions: u64,
    /// Computations of single flights that began.
    pub computations: u64,
    /// Calls of `get_or_compute` that got the result of another call.
    pub results: u64,
    /// Locks of single flights that a caller got from an older caller of its process.
    pub passed: u64,
    /// Calls of `invalidate` that succeeded.
    pub invalidations: u64,
    /// Computations that tried to store their result after a whole invalidation.
    pub overtaken: u64,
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
    /// The restarts after which the server answered LOADING for a while.
    pub loads: u64,
    /// Grants beside a valid guard that the manual excuses (see `judge/excuses.rs`).
    pub excused_overlaps: u64,
    pub failovers: u64,
    /// The failovers at which a majority had to acknowledge each lease.
    pub acknowledged: u64,
    /// Partitions of a Sentinel service or behind one address, with the default settings.
    pub splits: u64,
    /// How often a client behind one address has read the replicas, apart from handshakes.
    pub readings: u64,
    /// New connections that have asked where the address leads.
    pub questions: u64,
    /// Acquisitions that have failed because locks were stopped.
    pub stops: u64,
    /// Queries in which no Sentinel confirmed the server.
    pub unconfirmed: u64,
    /// Clients that dated a promotion or restart, and found every replica older than 15 s.
    pub late_clients: u64,
    /// The failovers that waited for the replica to catch up.
    pub planned: u64,
    /// The failovers whose pause a proof has ended.
    pub proved: u64,
    /// Requests of processes that run the scripts of the last release.
    pub released_scripts: u64,
    /// In `FaultMix::Vanishing`, how often a grant passed over a waiter after its block time.
    pub overdue: u64,
    /// Locks acquired by processes with other settings.
    pub outsider_acquisitions: u64,
    /// Locks acquired with an expiry above `longest_lease`.
    pub long_acquisitions: u64,
    /// How often a prover has read the status of a primary.
    pub(crate) status_reads: u64,
    pub(crate) refusals: u64,
    /// Requests in which a server denied a command or a key (see `plan/denials.rs`).
    pub denied: u64,
    /// In runs with a denial, the grants of `lock_only.lua`.
    pub fallback_grants: u64,
    /// In those runs, the acquires that a young server answered by `withheld.lua`.
    pub withheld_by_script: u64,
    /// The same by plain commands.
    pub withheld_by_reads: u64,
    /// Slots that moved to another server.
    pub moves: u64,
    /// Nodes of a cluster that were replaced by one at a new address.
    pub new_addresses: u64,
    /// Servers that went for good in the recovery. `failovers` does not count them.
    pub lost_servers: u64,
    /// Callers of old processes that locked in time after a new process.
    pub recoveries: u64,
    /// The recoveries whose bound counted from the end of a failover pause.
    pub recoveries_after_pause: u64,
    /// First calls of idle processes whose failure was excused (see `judge/recovery.rs`).
    pub excused_first_calls: u64,
    /// The longest time by which an old process locked later than a new one, without pauses.
    pub(crate) longest_recovery: Nanos,
    /// Requests that the engines sent.
    pub(crate) requests: u64,
    /// The most requests that one run sent, in percent of the number that the judge allowed.
    pub(crate) most_requests: u64,
    /// The longest time that a lock stayed free while a waiter wanted it.
    pub(crate) longest_free: Nanos,
    /// The longest time by which a wait exceeded its block time.
    pub(crate) longest_over: Nanos,
    /// The most connection attempts of one process within a second.
    pub(crate) most_dials: usize,
}

impl Tally {
    pub fn faults(&self) -> u64 {
        let Self { crashes, pauses, cuts, stalls, restarts, failovers, refusals, .. } = self;
        crashes + pauses + cuts + stalls + restarts + failovers + refusals
    }

    pub fn add(&mut self, other: &Self) {
        macro_rules! sum {
            ($($field:ident),*) => { $(self.$field += other.$field;)* };
        }
        sum!(splits, unconfirmed, late_clients, loads, excused_overlaps);
        sum!(readings, questions, stops);
        sum!(denied, fallback_grants, withheld_by_script, withheld_by_reads);
        sum!(new_addresses, lost_servers, recoveries, recoveries_after_pause, excused_first_calls);
        sum!(simulated, events, scripts, requests, external_acquisitions, external_renewals);
        sum!(acquisitions, by_message, given_up, cancelled, renewals, extensions, losses);
        sum!(crashes, pauses, cuts, stalls, restarts, failovers, acknowledged, refusals, moves);
        sum!(planned, proved, overdue, outsider_acquisitions, long_acquisitions, status_reads);
        sum!(shares, joined, downgrades, several_keys);
        sum!(timed_locks, block_restores, bare_restores, heartbeat_restores, token_extensions);
        sum!(computations, results, passed, invalidations, overtaken);
        sum!(released_scripts);
        self.longest_free = self.longest_free.max(other.longest_free);
        self.longest_over = self.longest_over.max(other.longest_over);
        self.longest_recovery = self.longest_recovery.max(other.longest_recovery);
        self.most_dials = self.most_dials.max(other.most_dials);
        self.most_requests = self.most_requests.max(other.most_requests);
    }
}

impl fmt::Display for Tally {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { acquisitions, by_message, given_up, cancelled, renewals, losses, .. } = self;
        let Self { crashes, pauses, cuts, stalls, restarts, failovers, refusals, .. } = self;
        let Self { scripts, events, extensions, moves, acknowledged, .. } = self;
        let hours = self.simulated as f64 / SECOND as f64 / 3600.0;
        writeln!(f, "{hours:.1} hours of virtual time, {events} events, {scripts} scripts run")?;
        writeln!(
            f,
            "{acquisitions} acquisitions ({by_message} by message), {given_up} given up, {cancelled} cancelled, \
             {renewals} renewals, {extensions} extensions, {losses} losses"
        )?;
        if self.shares > 0 {
            let Self { shares, joined, downgrades, .. } = self;
            writeln!(
                f,
                "{shares} shares ({joined} beside another holder, {downgrades} by downgrade)"
            )?;
        }
        if self.several_keys > 0 {
            writeln!(f, "{} calls got several keys", self.several_keys)?;
        }
        if self.timed_locks > 0 {
            let Self { timed_locks, block_restores, bare_restores, heartbeat_restores, .. } = self;
            writeln!(
                f,
                "{timed_locks} timed locks: {block_restores} restores in blocks, \
                 {bare_restores} outside, {heartbeat_restores} by heartbeats"
            )?;
        }
        if self.token_extensions > 0 {
            writeln!(f, "{} extensions by token", self.token_extensions)?;
        }
        if self.computations > 0 {
            let Self { computations, results, passed, invalidations, overtaken, .. } = self;
            writeln!(
                f,
                "single flight: {computations} computations ({overtaken} overtaken), {passed} locks \
                 passed on, {results} results shared, {invalidations} invalidations"
            )?;
        }
        if self.late_clients > 0 {
            writeln!(f, "{} clients came over 15 s after a promotion", self.late_clients)?;
        }
        if self.loads > 0 {
            let Self { loads, excused_overlaps, .. } = self;
            writeln!(
                f,
                "{loads} restarts had a load; {excused_overlaps} grants met a holder that the \
                 manual excuses"
            )?;
        }
        if self.denied > 0 {
            let Self { denied, fallback_grants, withheld_by_script, withheld_by_reads, .. } = self;
            writeln!(
                f,
                "{denied} requests met a denial: {fallback_grants} grants in a fallback; young \
                 servers were asked {withheld_by_script} times by script and {withheld_by_reads} \
                 times by plain commands"
            )?;
        }
        if self.readings > 0 {
            let Self { readings, questions, stops, .. } = self;
            writeln!(f, "{readings} readings of replicas, {questions} questions, {stops} stops")?;
        }
        if self.splits > 0 {
            let Self { splits, unconfirmed, .. } = self;
            writeln!(f, "{splits} partitions, {unconfirmed} queries that no Sentinel confirmed")?;
        }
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
        let Self { recoveries, recoveries_after_pause, excused_first_calls, .. } = self;
        let Self { lost_servers, new_addresses, .. } = self;
        writeln!(
            f,
            "{recoveries} recoveries within {} ms ({recoveries_after_pause} after a pause, \
             {excused_first_calls} after an excused call); {new_addresses} addresses changed \
             during the work, and {lost_servers} servers went for good after it",
            self.longest_recovery / MILLISECOND
        )?;
        let released = self.released_scripts;
        let Self { planned, proved, outsider_acquisitions, long_acquisitions, .. } = self;
        writeln!(
            f,
            "{planned} failovers were planned, {proved} were proved lossless; {released} requests \
             with released scripts, {long_acquisitions} acquisitions above longest_lease, \
             {outsider_acquisitions} by outsiders"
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
