//! A stopped process that resumes does no more work if its lease has expired, and else renews it.

mod timed {
    use redismutex::{Error, Lease, RedisMutex};
    use redismutex_testkit::{PATIENCE, Server, child, eventually};
    use std::task::Poll;
    use std::time::Duration;

    /// Is stopped in its first step. The second is ready at once, so it races the lease's timer.
    async fn work(lease: Lease) {
        child::say("holding");
        while lease.is_valid() {}
        let mut has_yielded = false;
        std::future::poll_fn(|cx| {
            cx.waker().wake_by_ref();
            if std::mem::replace(&mut has_yielded, true) { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
        child::say("another step");
    }

    #[tokio::test]
    #[ignore = "runs in a child process"]
    async fn worker() {
        let Some(key) = child::role() else { return };
        let mutex = RedisMutex::connect(std::env::var("URL").unwrap()).await.unwrap();
        let guard = mutex.with_expiry(Duration::from_secs(2)).acquire(&key).await.unwrap();
        let lease = guard.lease();
        if key.starts_with("run") {
            assert!(matches!(guard.run(work).await, Err(Error::Lost { .. })));
        } else {
            tokio::select! {
                biased;
                () = guard.lost() => drop(guard),
                () = work(lease.clone()) => {}
            }
        }
        // Tasks that the work spawned must learn of the loss too, though the guard is gone.
        assert!(lease.loss().is_some());
        child::say("stopped");
    }

    #[tokio::test]
    async fn work_takes_no_step_under_the_next_holders_lock() {
        let server = Server::start();
        let url = server.url();
        let mutex = RedisMutex::connect(&url).await.unwrap().with_block_time(PATIENCE);
        let keys: Vec<_> = (0..6).flat_map(|n| [format!("run{n}"), format!("select{n}")]).collect();
        let holders: Vec<_> = keys.iter().map(|_| std::cell::OnceCell::new()).collect();
        let mut pauses = Vec::new();
        for (key, holder) in keys.iter().zip(&holders) {
            let holder = holder.get_or_init(|| {
                child::spawn("stopped_process::timed::worker", key, &[("URL", &url)])
            });
            assert!(holder.heard("holding", PATIENCE));
            pauses.push((holder, holder.pause()));
        }
        let _next = mutex.acquire_all(&keys).await.unwrap();
        let resumed = pauses.into_iter().map(|(holder, pause)| {
            drop(pause);
            assert!(holder.wait(PATIENCE).is_some());
            holder.said()
        });
        assert_eq!(resumed.collect::<Vec<_>>(), vec![["holding", "stopped"]; keys.len()]);
    }

    #[test]
    #[ignore = "runs in a child process"]
    fn idle_holder() {
        let Some(key) = child::role() else { return };
        let mutex = redismutex::blocking::RedisMutex::connect(std::env::var("URL").unwrap());
        let guard = mutex.unwrap().with_expiry(Duration::from_secs(9)).acquire(key).unwrap();
        // Let the thread that renews fall asleep.
        std::thread::sleep(Duration::from_millis(200));
        child::say("holding");
        guard.lost();
    }

    /// The sleep until the renewal had 2.8 s to go, which is more than the freeze leaves.
    #[test]
    fn holder_that_resumes_within_its_lease_renews_at_once() {
        let server = Server::start();
        let url = server.url();
        let holder = child::spawn("stopped_process::timed::idle_holder", "k", &[("URL", &url)]);
        assert!(holder.heard("holding", PATIENCE));
        let (pause, left) = (holder.pause(), || server.admin().pttl("k"));
        std::thread::sleep(Duration::from_millis((left() - 2500).try_into().unwrap()));
        drop(pause);
        eventually(|| !(0..3000).contains(&left()));
        assert!(left() > 0, "the lease has expired");
    }
}
