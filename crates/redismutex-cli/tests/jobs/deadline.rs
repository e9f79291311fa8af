//! A job that is slow to obey TERM can clean up, and has ended before the next holder begins.

#![cfg(target_os = "linux")]

mod timed {
    use crate::support::{
        Bench, Running, SHORT_LEASE, await_renewal, is_alive, output, patience, read, script,
        start, until,
    };
    use redismutex_testkit::Proxy;
    use redismutex_testkit::proxy::Direction;
    use std::thread;

    /// After TERM, it cleans up for `$CLEANUP` seconds, and then works on until the test ends.
    const JOB: &str = "trap 'sleep $CLEANUP; echo > $D/cleaned' TERM; \
                       echo $$ > $D/pid.tmp; mv $D/pid.tmp $D/pid; \
                       while [ -d $D ]; do sleep 0.05; done";
    /// Each takes the lock with `$OPTIONS`.
    const HOLDERS: [&str; 4] = [
        r#"exec redismutex run $OPTIONS $K -c "$JOB""#,
        r#"exec redismutex once --every 500w $OPTIONS $K -c "$JOB""#,
        r#"exec redismutex lead $OPTIONS $K -c "$JOB""#,
        r#"eval "$(redismutex hold $OPTIONS $K)" || exit; sh -c "$JOB"; true"#,
    ];

    struct Scene {
        holder: Running,
        job: i32,
        proxy: Proxy,
        bench: Bench,
    }

    impl Scene {
        fn start(holder: &str, options: &str, cleanup_seconds: &str) -> Self {
            let bench = Bench::new("deadline");
            let proxy = Proxy::start(bench.server.address());
            let mut command = script(&bench, "sh", holder);
            command.env("REDISMUTEX_URL", proxy.bare_url()).env("OPTIONS", options);
            command.env("JOB", JOB).env("CLEANUP", cleanup_seconds);
            let holder = start(command);
            until("the job begins", || bench.file("pid").exists());
            let job = read(&bench.file("pid")).trim().parse().unwrap();
            Self { holder, job, proxy, bench }
        }

        fn has_cleaned_up(&self) -> bool {
            self.bench.file("cleaned").exists()
        }

        fn overlaps_with_the_next_holder(&self) -> bool {
            let look = format!("grep State: /proc/{}/status; true", self.job);
            let next = self.bench.run(&["-w", patience()], &["sh", "-c", &look]);
            let state = output(next).code(0).stdout;
            !state.is_empty() && !state.contains("zombie")
        }
    }

    fn for_each_holder(check: impl Fn(&str) + Sync) {
        thread::scope(|scope| HOLDERS.iter().for_each(|it| _ = scope.spawn(|| check(it))));
    }

    #[test]
    fn job_cleans_up_and_is_killed_before_the_next_holder_begins() {
        for_each_holder(|holder| {
            let scene = Scene::start(holder, "--expiry 10", "0.6");
            scene.proxy.blackhole(Direction::Both);
            assert!(!scene.overlaps_with_the_next_holder(), "{holder}");
            assert!(scene.has_cleaned_up(), "{holder}");
        });
    }

    #[test]
    fn job_is_killed_before_max_hold_ends() {
        let scene = Scene::start(HOLDERS[0], &format!("--max-hold {SHORT_LEASE}"), "0");
        assert!(!scene.overlaps_with_the_next_holder());
        assert!(scene.has_cleaned_up());
    }

    #[test]
    fn job_of_a_killed_redismutex_is_killed_before_its_short_lease_ends() {
        let mut scene = Scene::start(HOLDERS[0], "--expiry 4", "0");
        scene.holder.0.kill().unwrap();
        assert!(!scene.overlaps_with_the_next_holder());
        assert!(scene.has_cleaned_up());
    }

    #[test]
    fn explicit_kill_after_outlasts_the_lease() {
        let scene = Scene::start(HOLDERS[0], "--expiry 4 --kill-after 10m", "0");
        scene.proxy.blackhole(Direction::Both);
        assert!(scene.overlaps_with_the_next_holder());
        until("it has had TERM", || scene.has_cleaned_up());
    }

    #[test]
    fn job_whose_short_lease_was_taken_away_has_five_seconds() {
        for_each_holder(|holder| {
            let scene = Scene::start(holder, "--expiry 3", "3");
            assert!(scene.bench.server.admin().del(&scene.bench.key));
            until("it is killed", || !is_alive(scene.job));
            assert!(scene.has_cleaned_up(), "{holder}");
        });
    }

    #[test]
    fn lease_is_renewed_well_before_a_third_has_passed() {
        let bench = Bench::new("sixth");
        let _held = bench.hold(&["--expiry", "24"]);
        let (admin, began) = (bench.server.admin(), std::time::Instant::now());
        await_renewal(&admin, &bench.key);
        assert!(began.elapsed().as_secs() < 7, "{:?}", began.elapsed());
    }
}
