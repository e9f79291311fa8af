//! Lists the host's processes with `ps` where /proc is missing, as on macOS.
//!
//! Running `ps` is slow, so look-ups read its latest listing. With /proc, there never is one.

use super::linux::is_subreaper;
use super::{has_procfs, own_id};
use jiff::civil::DateTime;
use redismutex_core::sync::{Mutex, lock};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use std::collections::BTreeMap;
use std::io::Read as _;
use std::os::unix::process::CommandExt as _;
use std::process::{ChildStdout, Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

pub(crate) const PROGRAM: &str = "/bin/ps";
const COLUMNS: [&str; 5] = ["pid=", "ppid=", "pgid=", "stat=", "lstart="];
const TIMEOUT: Duration = Duration::from_secs(2);
/// How long a signal waits for `ps` if an earlier listing can stand in.
const SIGNAL_TIMEOUT: Duration = Duration::from_millis(250);
/// An older listing is not used, because its PIDs may have been reused.
const MOST_AGE: Duration = Duration::from_secs(6);
/// How long before the end of a lease to list, so that the signal does not depend on a quick `ps`.
pub(crate) const HEAD_START: Duration = Duration::from_secs(4);
const WATCH_INTERVAL: Duration = Duration::from_secs(1);
/// How long after a listing a new orphan is taken for the child of a signalled process.
const LATECOMER_SECONDS: i64 = 3;

static LATEST: Mutex<Option<Arc<Listing>>> = Mutex::new(None);
static FAILED_AT: Mutex<Option<Instant>> = Mutex::new(None);

/// One line of `ps`.
#[derive(Clone, Copy)]
pub(super) struct Entry {
    pub(super) pid: i32,
    parent: i32,
    pub(super) group: i32,
    pub(super) is_zombie: bool,
    pub(super) started: DateTime,
}

impl Entry {
    fn parse(line: &str) -> Option<Self> {
        let mut words = line.split_whitespace();
        let mut number = || words.next()?.parse().ok();
        let pid = number()?;
        let parent = number()?;
        let group = number()?;
        // With `l`, other threads work on after the first has exited.
        let is_zombie = words.next().is_some_and(|it| it.starts_with('Z') && !it.contains('l'));
        let started = words.collect::<Vec<_>>().join(" ");
        let started = DateTime::strptime("%a %b %d %H:%M:%S %Y", started).unwrap_or_default();
        Some(Self { pid, parent, group, is_zombie, started })
    }
}

pub(super) struct Listing {
    pub(super) began: Instant,
    /// `began` on the clock of [`Entry::started`].
    time: DateTime,
    entries: BTreeMap<i32, Entry>,
}

impl Listing {
    fn take(deadline: Instant) -> Option<Self> {
        let began = Some(Instant::now()).filter(|now| *now < deadline)?;
        let mut command = Command::new(PROGRAM);
        command.arg("-A").args(COLUMNS.into_iter().flat_map(|column| ["-o", column]));
        // The locale would change the dates, and Ctrl-C would end a `ps` in our process group.
        command.env_clear().env("TZ", "UTC0").process_group(0);
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null());
        let mut ps = command.spawn().ok()?;
        let output = ps.stdout.take().and_then(|out| read_until(out, deadline));
        if output.is_none() {
            ps.kill().ok()?;
        }
        // `wait` fails if SIGCHLD is ignored.
        if ps.wait().is_ok_and(|status| !status.success()) {
            return None;
        }
        let output = output?;
        let mut entries: BTreeMap<_, _> =
            output.lines().filter_map(Entry::parse).map(|it| (it.pid, it)).collect();
        // A `ps` that is not listed as our child shows the PIDs of another namespace.
        let own = entries.remove(&ps.id().cast_signed()).filter(|it| it.parent == own_id())?;
        Some(Self { began, time: own.started, entries })
    }

    pub(super) fn get(&self, pid: i32) -> Option<Entry> {
        self.entries.get(&pid).copied()
    }

    pub(super) fn children(&self, parent: i32) -> impl Iterator<Item = &Entry> {
        self.entries.values().filter(move |it| it.parent == parent)
    }

    /// The processes whose parent is init, or is outside their process group.
    pub(super) fn orphans(&self) -> impl Iterator<Item = &Entry> {
        let has_left = |it: &Entry| self.get(it.parent).is_none_or(|up| up.group != it.group);
        self.entries.values().filter(move |it| it.parent == 1 || has_left(it))
    }

    /// Whether the process of a later listing started just after this one.
    pub(super) fn has_just_missed(&self, later: &Entry) -> bool {
        let delay = later.started.duration_since(self.time).as_secs();
        self.get(later.pid).is_none() && delay <= LATECOMER_SECONDS
    }
}

fn read_until(mut out: ChildStdout, deadline: Instant) -> Option<String> {
    let mut output = Vec::new();
    let mut bytes = [0; 4096];
    loop {
        let left = Timespec::try_from(deadline.checked_duration_since(Instant::now())?).ok()?;
        if poll(&mut [PollFd::new(&out, PollFlags::IN)], Some(&left)) == Ok(1) {
            match out.read(&mut bytes).ok()? {
                0 => return String::from_utf8(output).ok(),
                count => output.extend(&bytes[..count]),
            }
        }
    }
}

pub(super) fn latest() -> Option<Arc<Listing>> {
    lock(&LATEST).clone().filter(|it| it.began.elapsed() < MOST_AGE)
}

pub(super) fn children(parent: i32) -> Option<Vec<i32>> {
    Some(latest()?.children(parent).map(|it| it.pid).collect())
}

/// Whether a new listing shows processes in `group`, and all of them are zombies.
pub(super) fn has_only_zombies(group: i32) -> bool {
    let Some(listing) = Listing::take(Instant::now() + TIMEOUT) else { return false };
    let mut members = listing.entries.values().filter(|it| it.group == group).peekable();
    members.peek().is_some() && members.all(|it| it.is_zombie)
}

/// The children of init that have started since `time`, to the second.
pub(crate) fn orphans_since(time: Instant) -> Vec<i32> {
    let Some(listing) = refresh().then(latest).flatten() else { return Vec::new() };
    let oldest = time.elapsed().as_secs().cast_signed() + 1;
    let is_young = |it: &&Entry| listing.time.duration_since(it.started).as_secs() <= oldest;
    listing.children(1).filter(is_young).map(|it| it.pid).collect()
}

/// Returns whether there is a new listing.
pub(super) fn refresh() -> bool {
    refresh_within(TIMEOUT)
}

/// A listing that is older than one of the `targets` has none of its children, so cannot stand in.
pub(super) fn refresh_before_signal(mut targets: impl Iterator<Item = i32>) {
    let can_stand_in = latest().is_some_and(|it| targets.all(|pid| it.get(pid).is_some()));
    refresh_within(if can_stand_in { SIGNAL_TIMEOUT } else { TIMEOUT });
}

pub(crate) fn refresh_within(timeout: Duration) -> bool {
    // A subreaper finds orphans without `ps`, so a broken one must not keep it from that search.
    let has_failed = lock(&FAILED_AT).is_some_and(|when| when.elapsed() < MOST_AGE);
    if has_procfs() || has_failed && latest().is_none() && is_subreaper() {
        return false;
    }
    let deadline = Instant::now() + timeout;
    // A signal to all our descendants may end the first `ps`.
    let Some(listing) = (0..2).find_map(|_| Listing::take(deadline)) else {
        *lock(&FAILED_AT) = Some(Instant::now());
        return false;
    };
    let mut latest = lock(&LATEST);
    if latest.as_ref().is_none_or(|it| it.began <= listing.began) {
        *latest = Some(Arc::new(listing));
    }
    true
}

/// Keeps the listing fresh from a thread, so that a slow `ps` cannot delay the reaction to a loss.
pub(crate) fn watch() -> std::io::Result<()> {
    if !refresh() {
        return Ok(());
    }
    let watch = || {
        loop {
            std::thread::sleep(WATCH_INTERVAL);
            refresh();
        }
    };
    std::thread::Builder::new().name("ps".into()).spawn(watch).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn line_may_have_a_padded_day_or_no_date() {
        let entry = Entry::parse("  71     1    70 S+   Sun Dec  6 09:05:01 2026    ").unwrap();
        assert_eq!((entry.pid, entry.parent, entry.group, entry.is_zombie), (71, 1, 70, false));
        assert_eq!(entry.started.to_string(), "2026-12-06T09:05:01");
        assert!(Entry::parse("71 1 70 Z -").unwrap().is_zombie);
    }
}
