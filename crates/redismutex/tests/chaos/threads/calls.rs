//! Times the calls of a process, and ends it with the backtraces of all threads if one is overdue.

use redismutex_testkit::child;
use std::collections::BTreeMap;
use std::process::{self, Command};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use std::{fs, thread};

const TICK: Duration = Duration::from_millis(20);
/// Any further time between two ticks is a stall of the whole process, and counts for no call.
const LONGEST_TICK: Duration = Duration::from_millis(100);

#[derive(Default)]
pub(super) struct Calls(Mutex<CallTable>);

#[derive(Default)]
struct CallTable {
    last_id: u64,
    running: BTreeMap<u64, RunningCall>,
    ended: BTreeMap<&'static str, Tally>,
}

struct RunningCall {
    name: &'static str,
    bound: Duration,
    elapsed: Duration,
}

#[derive(Default)]
struct Tally {
    count: u64,
    longest: Duration,
}

impl Calls {
    pub(super) fn watched() -> Arc<Self> {
        let calls = Arc::new(Self::default());
        let watched = calls.clone();
        thread::spawn(move || {
            child::say(&watched.first_overdue());
            backtraces().lines().for_each(child::say);
            process::exit(1);
        });
        calls
    }

    fn first_overdue(&self) -> String {
        loop {
            let began = Instant::now();
            thread::sleep(TICK);
            let tick = began.elapsed().min(LONGEST_TICK);
            for call in self.0.lock().unwrap().running.values_mut() {
                call.elapsed += tick;
                if call.elapsed > call.bound {
                    return format!("{} has not returned within {:?}", call.name, call.bound);
                }
            }
        }
    }

    /// Runs `call`, which must return within `bound`.
    pub(super) fn within<T>(
        &self,
        name: &'static str,
        bound: Duration,
        call: impl FnOnce() -> T,
    ) -> T {
        let mut table = self.0.lock().unwrap();
        table.last_id += 1;
        let id = table.last_id;
        table.running.insert(id, RunningCall { name, bound, elapsed: Duration::ZERO });
        drop(table);
        let outcome = call();
        let mut table = self.0.lock().unwrap();
        let elapsed = table.running.remove(&id).unwrap().elapsed;
        let tally = table.ended.entry(name).or_default();
        tally.count += 1;
        tally.longest = tally.longest.max(elapsed);
        outcome
    }

    pub(super) fn report(&self) {
        for (name, Tally { count, longest }) in &self.0.lock().unwrap().ended {
            child::say(&format!("  {name}: {count} calls, at most {:.1} s", longest.as_secs_f64()));
        }
    }
}

fn backtraces() -> String {
    // Yama would refuse a debugger that is no ancestor of this process.
    #[cfg(target_os = "linux")]
    let _ = rustix::process::set_ptracer(rustix::process::PTracer::ProcessID(
        rustix::process::getpid(),
    ));
    // A pipe would fill up, because gdb stops its reader.
    let output = tempfile::NamedTempFile::new().unwrap();
    let mut gdb = Command::new("gdb");
    gdb.args(["-nx", "-batch", "-ex", "thread apply all bt 60", "-p", &process::id().to_string()]);
    match gdb.env_remove("DEBUGINFOD_URLS").stdout(output.reopen().unwrap()).status() {
        Ok(_) => fs::read_to_string(output).unwrap(),
        Err(error) => format!("the backtraces need gdb: {error}"),
    }
}
