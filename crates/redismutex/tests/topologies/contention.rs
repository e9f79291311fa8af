//! Measures a contended lock: the requests for each grant, and the time between two holders.

use crate::ms;
use redismutex::RedisMutex;
use redismutex_testkit::{Admin, Cluster, PATIENCE, Sentinels, Server};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::task::{JoinSet, block_in_place};

const HOLD: Duration = ms(20);
const LASTS: Duration = ms(5000);

/// How many scripts a server has run.
pub(crate) fn scripts_run(admin: &Admin) -> u64 {
    calls_of(admin, "evalsha")
}

/// How often a server was sent a command.
pub(crate) fn calls_of(admin: &Admin, command: &str) -> u64 {
    admin.calls(command).unwrap_or(0)
}

/// When the lock was last given back, and for how long it was free each time.
type Gaps = Arc<Mutex<(Instant, Vec<Duration>)>>;

/// Takes the lock again and again. Returns how long it waited each time.
async fn work(mutex: RedisMutex, until: Instant, gaps: Gaps) -> Vec<Duration> {
    let mut waits = Vec::new();
    while Instant::now() < until {
        let begun = Instant::now();
        let guard = mutex.acquire("key").await.unwrap();
        waits.push(begun.elapsed());
        {
            let mut gaps = gaps.lock().unwrap();
            let gap = gaps.0.elapsed();
            gaps.1.push(gap);
        }
        tokio::time::sleep(HOLD).await;
        gaps.lock().unwrap().0 = Instant::now();
        guard.release().await.unwrap();
    }
    waits
}

/// Several workers, spread over several processes, contend for one lock. Asserts that a lock costs
/// each server `most` scripts at most.
async fn contend(
    name: &str,
    urls: &[String],
    servers: &[&Server],
    (workers, processes): (usize, usize),
    most: f64,
) {
    // Each has its own connections, as processes have.
    let mut mutexes = Vec::new();
    for _ in 0..processes {
        let builder = urls[1..].iter().fold(RedisMutex::builder(&urls[0]), |it, url| it.node(url));
        mutexes.push(builder.block_time(PATIENCE).connect().await.unwrap());
    }
    let admins: Vec<_> = servers.iter().map(|server| server.admin()).collect();
    let scripts = || admins.iter().map(scripts_run).sum::<u64>();
    let before = scripts();
    let (until, gaps) = (Instant::now() + LASTS, Arc::new(Mutex::new((Instant::now(), vec![]))));
    let mut tasks = JoinSet::new();
    for worker in 0..workers {
        tasks.spawn(work(mutexes[worker % processes].clone(), until, gaps.clone()));
    }
    let waits = tasks.join_all().await.concat();
    let each = (scripts() - before) as f64 / (waits.len() * servers.len()) as f64;
    let mut gaps = std::mem::take(&mut gaps.lock().unwrap().1);
    gaps.sort_unstable();
    let (gap, wait) = (gaps[gaps.len() / 2], waits.iter().max().unwrap());
    let locks = waits.len();
    println!(
        "{name}, {workers} workers in {processes} processes: {locks} locks, {each:.1} scripts at each \
         server for a lock, free for {gap:.1?} in the median, longest wait {wait:.1?}"
    );
    assert!(each <= most, "{name}: {each} scripts");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "a measurement: a minute"]
async fn contended_lock_costs_few_requests() {
    let one = Server::start();
    let (sentinels, cluster) = block_in_place(|| (Sentinels::start(), Cluster::start()));
    let voters: Vec<_> = (0..5).map(|_| Server::start()).collect();
    let urls: Vec<_> = voters.iter().map(Server::url).collect();
    let voters: Vec<_> = voters.iter().collect();
    for (workers, of_votes) in [((20, 5), 15.0), ((100, 5), 15.0), ((50, 50), 60.0)] {
        contend("one server", &[one.url()], &[&one], workers, 5.0).await;
        contend("Sentinel", &[sentinels.url()], &[sentinels.primary()], workers, 5.0).await;
        let owner = cluster.owner_of_key("key");
        contend("cluster", &[cluster.url()], &[owner], workers, 5.0).await;
        contend("three vote", &urls[..3], &voters[..3], workers, of_votes).await;
        contend("five vote", &urls, &voters, workers, of_votes).await;
    }
}
