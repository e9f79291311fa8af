//! A worker process that takes locks with one Rust library. `python/bench/worker.py` does the same
//! for Python.
//!
//! A worker prints an empty line when it is ready. Each command is `VERB URL KEY NUMBER...`, with
//! times in nanoseconds:
//!
//! - `pairs LENGTH` acquires and releases for that long, and prints the mean time of a pair.
//! - `apart CLIENTS LENGTH` does the same with a key for each client.
//! - `hold` acquires and prints an empty line. It releases at the next line, and prints the time of
//!   that call at the line after, so that the answer does not compete with a hand-off for a core.
//! - `wait CLIENTS SPREAD` starts clients, evenly within `SPREAD`. Each acquires and releases once.
//!   It prints the times of the acquisitions.
//! - `contend CLIENTS START END` prints how often each client acquired between the two times.
//! - `many COUNT` acquires that many locks, releases them, and prints the time for each. In Rust,
//!   the time runs until the server has confirmed the releases.
//! - `calls FEATURE CALLERS CALLS KEYS` makes the calls of a `features::Size`, and prints the CPU
//!   time of the process and its children.

use super::calls::{Call, Feature};
use super::contender::THREADED;
use super::library::{Library, finish, is_async};
use redismutex_bench::worker::{cpu_time, now, tell};
use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

pub(crate) fn serve(name: &str) {
    let (is_threaded, name) = (name.starts_with(THREADED), name.trim_start_matches(THREADED));
    let mut lines = std::io::stdin().lines().map_while(Result::ok);
    if !is_async(name) {
        return finish(obey(name, async || lines.next()));
    }
    // A thread reads stdin, so that the runtime keeps driving the library between commands.
    drop(lines);
    let (sender, mut receiver) = tokio::sync::mpsc::unbounded_channel();
    std::thread::spawn(move || {
        std::io::stdin().lines().map_while(Result::ok).try_for_each(|line| sender.send(line))
    });
    let runtime = match is_threaded {
        true => tokio::runtime::Runtime::new().expect("a runtime"),
        false => crate::runtime(),
    };
    runtime.block_on(obey(name, async || receiver.recv().await));
}

async fn obey(name: &str, mut read: impl AsyncFnMut() -> Option<String>) {
    let mut libraries = HashMap::new();
    let mut waited_at = HashSet::new();
    tell([]);
    while let Some(line) = read().await {
        let words: Vec<_> = line.split(' ').collect();
        let (verb, url, key) = (words[0], words[1], words[2]);
        let numbers: Vec<u64> = words[3..].iter().map(|it| it.parse().expect("a number")).collect();
        if !libraries.contains_key(url) {
            libraries.insert(url.to_owned(), Arc::new(Library::connect(name, url).await));
        }
        let library = &libraries[url];
        let takes_free_locks = matches!(verb, "pairs" | "apart" | "many" | "calls");
        if takes_free_locks && library.is_ours() && waited_at.insert(url.to_owned()) {
            // Connecting and a failover pause must not use up the time for which the key is busy.
            library.release(library.acquire(key).await).await;
            let bare_url = url.split_once('?').map_or(url, |(bare_url, _)| bare_url);
            library.release(library.acquire(&crate::briefly_busy_key(bare_url)).await).await;
        }
        tell(match (verb, &numbers[..]) {
            ("pairs", &[length]) => vec![pairs(library, key, length).await],
            ("apart", &[clients, length]) => vec![apart(library, key, clients, length).await],
            ("hold", []) => {
                let held = library.acquire(key).await;
                tell([]);
                read().await;
                let released = now();
                library.release(held).await;
                read().await;
                vec![released]
            }
            ("wait", &[clients, spread]) => wait(library, key, clients, spread).await,
            ("contend", &[clients, start, end]) => contend(library, key, clients, start, end).await,
            ("many", &[count]) => vec![many(library, key, count).await],
            ("calls", &[feature, callers, each, keys]) => {
                vec![
                    calls(library, key, Feature::ALL[feature as usize].1, callers, each, keys)
                        .await,
                ]
            }
            _ => panic!("no such command: {line}"),
        });
    }
}

async fn pairs(library: &Library, key: &str, length: u64) -> u64 {
    library.release(library.acquire(key).await).await;
    let (started, mut count) = (now(), 0);
    while count == 0 || now() - started < length {
        library.release(library.acquire(key).await).await;
        count += 1;
    }
    (now() - started) / count
}

async fn apart(library: &Arc<Library>, key: &str, clients: u64, length: u64) -> u64 {
    let client = |number| {
        let (library, key) = (library.clone(), format!("{key}:{number}"));
        async move { 1.0 / pairs(&library, &key, length).await as f64 }
    };
    let locks_per_ns: f64 = library.together((0..clients).map(client)).await.into_iter().sum();
    library.flush().await;
    locks_per_ns.recip() as u64
}

async fn wait(library: &Arc<Library>, key: &str, clients: u64, spread: u64) -> Vec<u64> {
    let client = |number| {
        let (library, key) = (library.clone(), key.to_owned());
        async move {
            // Only rslock polls and so has a spread, and it runs on tokio.
            if spread > 0 {
                tokio::time::sleep(Duration::from_nanos(spread * number / clients)).await;
            }
            let held = library.acquire(&key).await;
            let acquired = now();
            library.release(held).await;
            acquired
        }
    };
    library.together((0..clients).map(client)).await
}

async fn contend(
    library: &Arc<Library>,
    key: &str,
    clients: u64,
    start: u64,
    end: u64,
) -> Vec<u64> {
    let client = |_| {
        let (library, key) = (library.clone(), key.to_owned());
        async move {
            let mut count = 0;
            while now() < end {
                let held = library.acquire(&key).await;
                count += u64::from((start..end).contains(&now()));
                library.release(held).await;
            }
            count
        }
    };
    library.together((0..clients).map(client)).await
}

async fn many(library: &Arc<Library>, key: &str, count: u64) -> u64 {
    let keys = (0..count).map(|number| format!("{key}:{number}")).collect();
    let started = now();
    let locks = library.acquire_many(keys).await;
    let release = |held| {
        let library = library.clone();
        async move { library.release(held).await }
    };
    library.together(locks.into_iter().map(release)).await;
    library.flush().await;
    (now() - started) / count
}

async fn calls(
    library: &Arc<Library>,
    key: &str,
    feature: Feature,
    callers: u64,
    calls: u64,
    keys: u64,
) -> u64 {
    let client = |caller| {
        let (library, key) = (library.clone(), key.to_owned());
        async move {
            for call in 0..calls {
                let own = caller % keys;
                let taken = if feature == Feature::SeveralKeys { 0..keys } else { own..own + 1 };
                let keys = taken.map(|number| format!("{key}:{call}:{number}")).collect();
                let writes = (caller + call) % 10 == 9;
                Call { feature, keys, writes }.make(&library).await.expect("a successful call");
            }
        }
    };
    let started = cpu_time();
    library.together((0..callers).map(client)).await;
    cpu_time() - started
}
