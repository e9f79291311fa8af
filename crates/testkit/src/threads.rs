//! Lists the threads of this process.

use std::fs;
use std::path::PathBuf;

/// The directory of each thread in /proc/self/task. There are none without /proc.
///
/// Linux cuts a listing short or skips an entry if a thread exits meanwhile. So a listing counts
/// only if it agrees with the number of threads and with the next listing.
#[must_use]
pub fn own_threads() -> Vec<PathBuf> {
    loop {
        let listed = list();
        if listed.is_empty() || (listed.len() == count() && listed == list()) {
            return listed;
        }
    }
}

fn list() -> Vec<PathBuf> {
    let tasks = fs::read_dir("/proc/self/task").into_iter().flatten().flatten();
    tasks.map(|task| task.path()).collect()
}

fn count() -> usize {
    let status = fs::read_to_string("/proc/self/status").expect("a status beside the tasks");
    let line = status.lines().find_map(|line| line.strip_prefix("Threads:"));
    line.and_then(|count| count.trim().parse().ok()).expect("a count of threads in the status")
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::sync::Barrier;
    use std::{fs, thread};

    use super::own_threads;

    #[test]
    fn thread_is_listed_while_older_ones_exit() {
        const OLDER: usize = 8;
        if !crate::has_procfs("the listing of threads") {
            return;
        }
        let all_started = Barrier::new(OLDER + 1);
        let find_itself = || {
            let own = fs::read_link("/proc/thread-self").unwrap();
            all_started.wait();
            for _ in 0..10 {
                assert!(own_threads().iter().any(|it| it.file_name() == own.file_name()));
            }
        };
        for _ in 0..500 {
            thread::scope(|scope| {
                for _ in 0..OLDER {
                    scope.spawn(|| all_started.wait());
                }
                scope.spawn(find_itself);
            });
        }
    }
}
