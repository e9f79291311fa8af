//! Reads /proc. It may hide a process (`hidepid`), be missing, or belong to another PID namespace,
//! so an entry that cannot be read proves nothing.

use std::collections::HashMap;
use std::fs;
use std::sync::LazyLock;

/// Whether /proc is there, and its PIDs are those of our namespace.
pub(crate) fn has_procfs() -> bool {
    static HAS_PROCFS: LazyLock<bool> = LazyLock::new(|| {
        let pid = std::process::id().to_string();
        // NSpid lists our PID in each namespace, from that of /proc down to ours.
        let listed = own_status("NSpid:").or_else(|| own_status("Pid:"));
        listed == Some(pid)
    });
    *HAS_PROCFS
}

/// The content of /proc/PID/FILE. These are bytes, because Linux cuts a name in mid-character.
pub(crate) fn read(pid: i32, file: &str) -> Option<Vec<u8>> {
    has_procfs().then(|| fs::read(format!("/proc/{pid}/{file}")).ok())?
}

/// A line of /proc/PID/status, after its `name` such as `SigIgn:`.
pub(crate) fn status(pid: i32, name: &str) -> Option<String> {
    status_line(&read(pid, "status")?, name)
}

/// [`status`] for this process, which a /proc of an outer namespace shows too.
pub(crate) fn own_status(name: &str) -> Option<String> {
    status_line(&fs::read("/proc/self/status").ok()?, name)
}

fn status_line(status: &[u8], name: &str) -> Option<String> {
    let mut lines = status.split(|byte| *byte == b'\n');
    let value = lines.find_map(|line| line.strip_prefix(name.as_bytes()))?;
    Some(String::from_utf8_lossy(value.trim_ascii()).into_owned())
}

/// The fields of /proc/PID/stat after the program's name.
pub(crate) struct Stat(Vec<String>);

impl Stat {
    pub(crate) fn of(pid: i32) -> Option<Self> {
        Self::parse(&read(pid, "stat")?)
    }

    /// The fields start after the last `)`, because the name may itself contain one.
    fn parse(stat: &[u8]) -> Option<Self> {
        let rest = stat.get(stat.iter().rposition(|byte| *byte == b')')? + 2..)?;
        Some(Self(str::from_utf8(rest).ok()?.split(' ').map(str::to_owned).collect()))
    }

    fn number<T: std::str::FromStr>(&self, index: usize) -> Option<T> {
        self.0.get(index)?.parse().ok()
    }

    /// Such as `S` for asleep, or `T` for stopped.
    pub(crate) fn state(&self) -> &str {
        &self.0[0]
    }

    /// A process whose first thread has exited shows as a zombie while its other threads work.
    pub(super) fn has_ended(&self) -> bool {
        matches!(self.state(), "Z" | "X") && self.number::<u32>(17).is_some_and(|count| count <= 1)
    }

    pub(crate) fn parent(&self) -> Option<i32> {
        self.number(1)
    }

    pub(super) fn start_ticks(&self) -> Option<u64> {
        self.number(19)
    }

    /// The start address of the stack, if we may read it.
    pub(crate) fn stack(&self) -> Option<u64> {
        self.number(25).filter(|address| *address != 0)
    }
}

/// The entries of `directory` whose names are numbers.
pub(crate) fn numbers_in(directory: &str) -> impl Iterator<Item = i32> + use<> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok())
}

/// The PIDs that /proc lists.
pub(crate) fn pids() -> impl Iterator<Item = i32> {
    has_procfs().then(|| numbers_in("/proc")).into_iter().flatten()
}

/// The children of `parent`. `None` if /proc hides it, or the kernel lacks `CONFIG_PROC_CHILDREN`.
pub(super) fn children(parent: i32) -> Option<Vec<i32>> {
    // Each thread has its own children.
    let of_thread = |thread| read(parent, &format!("task/{thread}/children"));
    let lists = numbers_in(&format!("/proc/{parent}/task")).filter_map(of_thread);
    let lists = lists.reduce(|one, other| [one, other].concat())?;
    Some(String::from_utf8_lossy(&lists).split(' ').filter_map(|pid| pid.parse().ok()).collect())
}

/// The visible children of every process, which takes a look at the whole host.
pub(super) fn children_by_parent() -> HashMap<i32, Vec<i32>> {
    let mut by_parent = HashMap::<_, Vec<_>>::new();
    for (parent, pid) in pids().filter_map(|pid| Some((Stat::of(pid)?.parent()?, pid))) {
        by_parent.entry(parent).or_default().push(pid);
    }
    by_parent
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stat(name: &[u8], state: &str, threads: u32) -> Option<Stat> {
        let rest = format!(") {state} 3 7 7 0 -1 0 0 0 0 0 1 2 3 4 20 0 {threads} 0 987 0 0\n");
        Stat::parse(&[b"7 (", name, rest.as_bytes()].concat())
    }

    #[test]
    fn name_may_have_brackets_or_half_a_character() {
        for name in [&b"a) b"[..], &"резервная".as_bytes()[..15]] {
            let stat = stat(name, "S", 1).unwrap();
            assert_eq!((stat.parent(), stat.start_ticks()), (Some(3), Some(987)));
        }
        assert!(Stat::parse(b"").is_none());
    }

    #[test]
    fn zombie_has_ended_unless_a_thread_of_it_works() {
        let has_ended = |state, threads| stat(b"a", state, threads).unwrap().has_ended();
        assert_eq!([has_ended("Z", 1), has_ended("Z", 2), has_ended("S", 1)], [true, false, false]);
    }
}
