//! The output of `--json`: one object per line. `docs/reference/cli-json.md` lists the stable
//! fields.
//!
//! `event` names the type of an object, as in the reports of `run`. Durations end in `_ms`, and
//! `server_time_ms` is Unix time by the server's clock. Owner tokens are never included, as they
//! prove ownership.

use super::locks::{LockRow, RunRecord};
use crate::report::holders::{HolderView, oldest_first};
use crate::report::json::{KeyJson, escape_controls, millis, unix_ms};
use crate::report::last_run;
use crate::report::pause::{LockState, Pause};
use crate::text::elapsed;
use redismutex::unstable::pause::PauseStatus;
use redismutex::{Holder, Shares};
use redismutex_core::protocol::failover::PauseCause;
use redismutex_core::protocol::{Fault, Share};
use serde::Serialize;
use std::io::{self, Write};
use std::time::SystemTime;

/// One line of `ls`, `inspect`, `pause` or `doctor` with `--json`.
#[derive(Serialize)]
#[serde(tag = "event", rename_all = "snake_case")]
pub(super) enum JsonRecord {
    /// `ls`: a lock that is held.
    Listed {
        #[serde(flatten)]
        key: KeyJson,
        #[serde(flatten)]
        holder: HolderJson,
        shares: Option<SharesJson>,
        waiting: u64,
        longest_wait_ms: Option<u64>,
        server_time_ms: u64,
    },
    /// `ls`: the last run of a key of `once`.
    Ran {
        #[serde(flatten)]
        key: KeyJson,
        last_run: last_run::LastRunJson,
        server_time_ms: u64,
    },
    /// `ls`: new locks wait for up to `settles_ms`, as the server may have forgotten holders.
    Settling { settles_ms: u64, first_keys_left_ms: u64, young: bool },
    /// `inspect`: a lock, held or not.
    Inspected {
        #[serde(flatten)]
        key: KeyJson,
        holder: Option<HolderJson>,
        shares: Option<SharesJson>,
        waiting: u64,
        waiters: Vec<WaiterJson>,
        last_run: Option<last_run::LastRunJson>,
        settles_ms: Option<u64>,
        young: bool,
        server_time_ms: u64,
    },
    /// `pause`: one primary.
    Pause {
        server: String,
        state: &'static str,
        left_ms: u64,
        first_keys_left_ms: u64,
        cause: Option<&'static str>,
        young: bool,
        provable: bool,
        length_ms: Option<u64>,
        set_by: Option<String>,
        slots: Vec<SlotPauseJson>,
        stop: Option<String>,
    },
    /// `doctor`: what one check found.
    Checked {
        check: &'static str,
        level: &'static str,
        text: String,
        kind: Option<&'static str>,
        requirement: Option<&'static str>,
        server: Option<String>,
        cure: Vec<String>,
    },
}

#[derive(Serialize)]
pub(super) struct HolderJson {
    label: Option<String>,
    /// Only in [`SharesJson`].
    #[serde(skip_serializing_if = "Option::is_none")]
    permits: Option<u32>,
    held_ms: Option<u64>,
    left_ms: Option<u64>,
    fence: Option<u64>,
}

impl HolderJson {
    fn of(holder: &HolderView) -> Self {
        Self {
            label: holder.label.clone(),
            permits: None,
            held_ms: holder.age.map(millis),
            left_ms: holder.remaining.map(millis),
            fence: holder.fence,
        }
    }
}

/// The holders of a semaphore or a read lock.
#[derive(Serialize)]
pub(super) struct SharesJson {
    count: u64,
    permits: u64,
    limit: Option<u32>,
    holders: Vec<HolderJson>,
}

impl SharesJson {
    fn of(shares: &Shares, now: SystemTime) -> Self {
        let holder = |holder: &Holder| HolderJson {
            permits: holder.permits(),
            ..HolderJson::of(&HolderView::of(holder, now))
        };
        let holders = oldest_first(shares).into_iter().map(holder).collect();
        Self { count: shares.count, permits: shares.permits, limit: shares.limit, holders }
    }
}

#[derive(Serialize)]
pub(super) struct WaiterJson {
    label: Option<String>,
    /// `None` if the waiter wants the whole lock.
    permits: Option<u32>,
    waited_ms: u64,
    /// Whether the waiter asks the server repeatedly, instead of waiting for a message.
    polls: bool,
}

/// A cluster slot that pauses for longer than its server.
#[derive(Serialize)]
pub(super) struct SlotPauseJson {
    slot: u16,
    left_ms: u64,
}

/// The name of a pause's cause in the text and in JSON.
pub(super) fn cause_name(status: &PauseStatus) -> &'static str {
    match status.cause {
        _ if status.is_young => "start",
        Some(PauseCause::Failover) => "failover",
        Some(PauseCause::Restart) => "restart",
        Some(PauseCause::Flush) => "flush",
        Some(PauseCause::Eviction) => "eviction",
        Some(PauseCause::FirstAcknowledgement) => "acknowledged_by",
        None => "unknown",
    }
}

impl JsonRecord {
    pub(super) fn pause(server: String, status: &PauseStatus, stop: Option<&Fault>) -> Self {
        let state = match status {
            _ if stop.is_some() => "stopped",
            _ if status.left.is_zero() => "open",
            PauseStatus { waits_for_replicas: true, .. } => "waits_for_replicas",
            PauseStatus { is_pending: true, .. } => "pending",
            _ => "paused",
        };
        let cause = match stop {
            Some(_) => Some("cut_off"),
            None => (!status.left.is_zero()).then(|| cause_name(status)),
        };
        let slots = status.slots.iter();
        Self::Pause {
            server,
            state,
            left_ms: millis(status.left),
            first_keys_left_ms: millis(status.first_keys_left),
            cause,
            young: status.is_young,
            provable: status.is_provable,
            length_ms: status.length.map(millis),
            set_by: status.setter.clone(),
            slots: slots
                .map(|(&slot, &left)| SlotPauseJson { slot, left_ms: millis(left) })
                .collect(),
            stop: stop.map(|stop| stop.message.clone()),
        }
    }

    pub(super) fn listed(row: &LockRow) -> Self {
        Self::Listed {
            key: KeyJson::of(&row.key),
            holder: HolderJson::of(&row.holder),
            shares: row.shares.as_ref().map(|it| SharesJson::of(it, row.server_time)),
            waiting: row.waiting,
            longest_wait_ms: row.longest_wait.map(millis),
            server_time_ms: unix_ms(row.server_time),
        }
    }

    pub(super) fn ran(run: &RunRecord) -> Self {
        Self::Ran {
            key: KeyJson::of(&run.key),
            last_run: last_run::LastRunJson::of(&run.last),
            server_time_ms: unix_ms(run.server_time),
        }
    }

    pub(super) fn paused(pause: Pause) -> Self {
        Self::Settling {
            settles_ms: millis(pause.left),
            first_keys_left_ms: millis(pause.first_keys_left),
            young: pause.is_young,
        }
    }

    pub(super) fn inspected(key: &[u8], lock: &LockState) -> Self {
        let LockState { inspection, pause } = lock;
        let now = inspection.server_time;
        let holder = inspection.holder.as_ref().map(|it| HolderJson::of(&HolderView::of(it, now)));
        let waiters = inspection.waiters.iter().map(|waiter| WaiterJson {
            label: waiter.label.clone(),
            permits: Share::of_token(&waiter.value).map(|share| share.permits),
            waited_ms: millis(elapsed(waiter.since, now)),
            polls: waiter.polls,
        });
        Self::Inspected {
            key: KeyJson::of(key),
            holder,
            shares: inspection.shares.as_ref().map(|it| SharesJson::of(it, now)),
            waiting: inspection.waiting,
            waiters: waiters.collect(),
            last_run: inspection.last_run.as_ref().map(last_run::LastRunJson::of),
            settles_ms: pause.map(|pause| millis(pause.left)),
            young: pause.is_some_and(|pause| pause.is_young),
            server_time_ms: unix_ms(now),
        }
    }

    pub(super) fn write(&self, out: &mut dyn Write) -> io::Result<()> {
        writeln!(out, "{}", escape_controls(&serde_json::to_string(self)?))
    }
}
