//! Presents the holders and the waiters of a lock, for all commands and messages.

use crate::text::{ago, clean, elapsed, left, span};
use redismutex::{Holder, Inspection, Shares, Waiter};
use redismutex_core::protocol::Share;
use std::time::{Duration, SystemTime};

/// Explains the name "another program", which is a guess, to a person.
pub(crate) const NO_RECORD_LEGEND: &str = "no holder is recorded: either another program set the \
    key, or this user's ACL hides the record, which `redismutex doctor` checks";

/// The fields of a [`Holder`] that commands may print. `value` is left out, because an owner token
/// proves ownership and another program's value may be a secret.
#[derive(Clone, Debug)]
pub(crate) struct HolderView {
    pub(crate) label: Option<String>,
    /// How long it has held the lock; `None` if it uses another library.
    pub(crate) age: Option<Duration>,
    /// The rest of the lease; `None` if the key has no expiry.
    pub(crate) remaining: Option<Duration>,
    /// `None` if the holder uses another library.
    pub(crate) fence: Option<u64>,
    /// `None` if it holds the whole lock.
    pub(crate) share: Option<Share>,
}

impl HolderView {
    /// `now` is the server's time.
    pub(crate) fn of(holder: &Holder, now: SystemTime) -> Self {
        Self {
            label: holder.label.clone(),
            age: holder.since.map(|since| elapsed(since, now)),
            remaining: holder.remaining,
            fence: holder.fence.map(u64::from),
            share: Share::of_token(&holder.value),
        }
    }

    pub(crate) fn name(&self) -> String {
        match self.is_unrecorded() {
            true => "another program".to_owned(),
            false => client_name(self.label.as_deref()),
        }
    }

    /// Whether [`NO_RECORD_LEGEND`] applies.
    pub(crate) fn is_unrecorded(&self) -> bool {
        self.label.is_none() && self.fence.is_none() && self.share.is_none()
    }

    /// The cell of `ls` and `top`. The usage comes first, because a narrow column loses its end.
    pub(crate) fn cell(&self, shares: Option<&Shares>) -> String {
        shares.map_or_else(|| self.name(), |it| format!("{}: {}", usage(it), names(it)))
    }
}

/// The holder's name, as part of a sentence. `None` if the lock is free.
pub(crate) fn held_by(inspection: &Inspection) -> Option<String> {
    Some(match &inspection.shares {
        Some(it) => format!("{} ({})", names(it), usage(it)),
        None => HolderView::of(inspection.holder.as_ref()?, inspection.server_time).name(),
    })
}

/// A table row for each listed holder of a semaphore or a read lock.
pub(crate) fn share_rows(shares: &Shares, now: SystemTime) -> Vec<Vec<String>> {
    let row = |(holder, place): (&Holder, usize)| {
        let holder = HolderView::of(holder, now);
        vec![
            format!("{place:>5}."),
            holder.name(),
            holder.age.map(|age| format!("for {}", span(age))).unwrap_or_default(),
            kind(holder.share),
            format!("{} left", left(holder.remaining)),
            holder.fence.map(|fence| format!("fence {fence}")).unwrap_or_default(),
        ]
    };
    oldest_first(shares).into_iter().zip(1..).map(row).collect()
}

/// The name of a waiter, how long it has waited, and which share it wants.
pub(crate) fn waiter_cells(waiter: &Waiter, now: SystemTime) -> [String; 3] {
    let waited = format!("for {}", ago(waiter.since, now));
    [client_name(waiter.label.as_deref()), waited, kind(Share::of_token(&waiter.value))]
}

/// The line below a list of holders or waiters, if the server has listed only some of `count`.
pub(crate) fn unlisted(count: u64, listed: usize) -> Option<String> {
    let more = count.saturating_sub(listed as u64);
    (more > 0).then(|| format!("      and {more} more"))
}

fn client_name(label: Option<&str>) -> String {
    label.map_or_else(|| "a redismutex client without a label".to_owned(), clean)
}

/// `2 of 3 permits` or `2 readers`.
pub(crate) fn usage(shares: &Shares) -> String {
    match shares.limit {
        Some(limit) => format!("{} of {}", shares.permits, counted(limit.into(), "permit")),
        None => counted(shares.count, "reader"),
    }
}

/// The oldest holder and the number of the others: `web-1:7 job and 2 more`.
fn names(shares: &Shares) -> String {
    let oldest = oldest_first(shares).first().and_then(|holder| holder.label.as_deref());
    let oldest = client_name(oldest);
    match shares.count.saturating_sub(1) {
        0 => oldest,
        others => format!("{oldest} and {others} more"),
    }
}

/// The listed holders in the order of their grants. The server's order changes with each renewal.
pub(crate) fn oldest_first(shares: &Shares) -> Vec<&Holder> {
    let mut holders: Vec<_> = shares.holders.iter().collect();
    holders.sort_by_key(|holder| (holder.since.is_none(), holder.since));
    holders
}

/// `2 permits` or `reader`. Empty for the whole lock.
fn kind(share: Option<Share>) -> String {
    match share {
        None => String::new(),
        Some(Share::READER) => "reader".to_owned(),
        Some(share) => counted(share.permits.into(), "permit"),
    }
}

/// Why `wanted` could not join the holders. `None` if they are no shares, or nothing is in the way.
pub(crate) fn obstacle(wanted: Share, inspection: &Inspection) -> Option<String> {
    let shares = inspection.shares.as_ref()?;
    let limit = shares.limit.map_or(wanted.limit, |limit| limit.min(wanted.limit));
    match u64::from(limit).saturating_sub(shares.permits) {
        0 => Some(format!("the semaphore is full (limit {limit})")),
        free if free < wanted.permits.into() => {
            Some(format!("{} permits are needed, but the limit leaves {free}", wanted.permits))
        }
        _ => (inspection.waiting > 0).then(|| "others are ahead in line".to_owned()),
    }
}

/// Whether the owner token `token` holds the lock, alone or as one of the listed shares.
pub(crate) fn is_held_by(inspection: &Inspection, token: &str) -> bool {
    tokens(inspection).any(|it| it == token)
}

/// The value of the lock's key, and the owner tokens of the listed shares.
pub(crate) fn tokens(inspection: &Inspection) -> impl Iterator<Item = &str> {
    let shares = inspection.shares.iter().flat_map(|shares| &shares.holders);
    inspection.holder.iter().chain(shares).map(|holder| holder.value.as_str())
}

fn counted(count: u64, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}
