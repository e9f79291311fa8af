//! The three ways in which a [`ProcessTree`](super::ProcessTree) finds processes.
//!
//! | mode | used | children come from | orphans come from |
//! |---|---|---|---|
//! | `Procfs` | if /proc is there | /proc | /proc |
//! | `Subreaper` | else, if we adopt the orphans | `ps`, if it works | a probe of each PID |
//! | `Ps` | else, as on macOS | `ps` | a comparison of two listings |
//!
//! On a kernel without `CONFIG_PROC_CHILDREN`, all of /proc is read after the command has had its
//! signal. If /proc hides a process, each of its descendants is found when that descendant's parent
//! has exited. If `ps` fails too, the signal goes to the command's process group, or on a terminal
//! only to the command.

use super::handle;
use super::linux::is_subreaper;
use super::ps::{self, Listing};
use super::{has_procfs, own_id, procfs};
use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

/// How often `ps` runs while signalled processes are awaited.
const LISTING_INTERVAL: Duration = Duration::from_millis(200);

/// How a tree finds processes. It is chosen once, when the tree is created.
pub(super) enum Discovery {
    Procfs {
        /// Our children before the first signal, if the tree adopts orphans and /proc lists them.
        earlier_children: Option<Vec<i32>>,
    },
    /// Orphans become our children, and [`handle::probe_children`] finds them, which is slow.
    Subreaper,
    /// Nothing ties an orphan to the tree, so `ps` lists the descendants before they are signalled.
    Ps(PsDiscovery),
}

impl Discovery {
    /// A process that is to become a subreaper must do so before this call.
    pub(super) fn choose(adopts_orphans: bool) -> Self {
        if has_procfs() {
            Self::Procfs { earlier_children: None }
        } else if adopts_orphans && is_subreaper() {
            Self::Subreaper
        } else {
            Self::Ps(PsDiscovery::default())
        }
    }

    pub(super) fn is_procfs(&self) -> bool {
        matches!(self, Self::Procfs { .. })
    }

    pub(super) fn is_subreaper(&self) -> bool {
        matches!(self, Self::Subreaper)
    }

    /// The children of `parent`, if they are known without a search of the host.
    pub(super) fn children(&self, parent: i32) -> Option<Vec<i32>> {
        match self {
            Self::Procfs { .. } => procfs::children(parent),
            Self::Subreaper | Self::Ps(_) => ps::children(parent),
        }
    }

    /// Whether we have adopted `pid` since the first signal. `false` if that is unknown.
    pub(super) fn is_new_child(&self, pid: i32) -> bool {
        matches!(self, Self::Procfs { earlier_children: Some(earlier) } if !earlier.contains(&pid))
    }
}

/// What [`Discovery::Ps`] remembers in order to recognise orphans.
#[derive(Default)]
pub(super) struct PsDiscovery {
    /// What `ps` listed before the last signals. `None` before the first, or if `ps` has failed.
    earlier_listing: Option<Arc<Listing>>,
    /// The process groups of the members in `earlier_listing`. Strangers may share them.
    member_groups: HashSet<i32>,
}

impl PsDiscovery {
    pub(super) fn list_before_signal(&mut self, members: impl Iterator<Item = i32>) {
        ps::refresh_before_signal(members);
        self.earlier_listing = ps::latest();
    }

    /// Remembers the process group of a member that is about to be signalled.
    pub(super) fn note_member(&mut self, pid: i32) {
        let entry = self.earlier_listing.as_ref().and_then(|listing| listing.get(pid));
        self.member_groups.extend(entry.map(|it| it.group));
    }

    /// Runs `ps` at intervals, and at once if the last member has exited and may have left orphans.
    pub(super) fn refresh_if_due(&self, has_living_member: bool) {
        let is_stale = || ps::latest().is_none_or(|it| it.began.elapsed() > LISTING_INTERVAL);
        if self.earlier_listing.is_some() && (!has_living_member || is_stale()) {
            ps::refresh();
        }
    }

    /// The orphans that were forked in a member's process group while the signals were sent.
    pub(super) fn orphans(&self) -> Vec<i32> {
        let Some(earlier) = &self.earlier_listing else { return Vec::new() };
        let Some(latest) = ps::latest() else { return Vec::new() };
        let is_ours =
            |it: &&ps::Entry| self.member_groups.contains(&it.group) && earlier.has_just_missed(it);
        latest.orphans().filter(is_ours).map(|it| it.pid).collect()
    }
}

/// Lists children from their parent's entry in /proc, or else from the entries of all processes.
#[derive(Default)]
pub(super) struct ChildLists(Option<HashMap<i32, Vec<i32>>>);

impl ChildLists {
    pub(super) fn of(&mut self, parent: i32) -> Vec<i32> {
        if !has_procfs() && parent == own_id() && is_subreaper() {
            return handle::probe_children().collect();
        }
        let search = || self.0.get_or_insert_with(procfs::children_by_parent).remove(&parent);
        procfs::children(parent).or_else(search).unwrap_or_default()
    }
}
