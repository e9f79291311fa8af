//! A stop does not reach a job that a daemon or another host runs for the command.

#![cfg(target_os = "linux")]

use crate::support::{Bench, Logged, script, until};

#[test]
fn every_stop_says_that_such_a_job_runs_on() {
    for text in [
        "exec redismutex run --expiry $SHORT_LEASE $K -c \"$PAUSE\"",
        "exec redismutex run --expiry $SHORT_LEASE --on-lost kill $K -c \"$PAUSE\"",
        "eval \"$(redismutex hold --expiry $SHORT_LEASE $K)\" && eval \"$PAUSE\"",
    ] {
        let bench = Bench::new("remote");
        let mut job = Logged::start(script(&bench, "sh", text));
        until("the job runs", || bench.file("up").exists());
        bench.server.admin().del(&bench.key);
        job.says("a job behind `docker exec`, ssh or the like runs on");
        job.end();
    }
}
