//! A stop does not reach a job that a daemon or another host runs for the command.

#![cfg(target_os = "linux")]

use crate::support::{Bench, Logged, output, script, until};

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
        job.says("work started through ssh or `docker exec` keeps running");
        job.end();
    }
}

const ADVICE: &str = "run redismutex inside the container";

/// What `redismutex ARGUMENTS` prints. It has no server, so it never starts a real client.
fn messages_of(bench: &Bench, arguments: &str) -> String {
    let text = format!("unset REDISMUTEX_URL REDIS_URL; exec redismutex {arguments}");
    output(script(bench, "sh", &text)).stderr
}

#[test]
fn container_client_is_warned_of_under_on_lost_kill() {
    let bench = Bench::new("client");
    for command in [
        "docker run app",
        "-- /usr/bin/docker compose up",
        "-- docker-compose up",
        "-- podman run app",
        "-- kubectl -n shop exec pod -- job",
        "-- sudo -n -u app docker run app",
        "-- /usr/bin/env -i 'A=b c' nice -n 5 timeout -s INT 1h podman run app",
        "-- bash -o pipefail -ec 'cd /srv; docker compose up'",
        "-c 'docker run app'",
        "-c 'cd /srv&&A=\"b c\" exec \"/usr/bin/docker\" run app | cat'",
        "-c \"# It's late.\nif true; then sh -c 'docker run app'; fi\"",
    ] {
        let said = messages_of(&bench, &format!("run --on-lost kill k {command}"));
        assert_eq!(said.matches(ADVICE).count(), 1, "{command}: {said}");
    }
    for subcommand in ["lead", "once --every 1h"] {
        let said = messages_of(&bench, &format!("{subcommand} --on-lost kill k docker run app"));
        assert_eq!(said.matches(ADVICE).count(), 1, "{subcommand}: {said}");
    }
}

#[test]
fn container_client_is_not_warned_of_when_quiet_or_only_mentioned() {
    let bench = Bench::new("no-client");
    for arguments in [
        "k docker run app",
        "--on-lost warn k docker run app",
        "--on-lost kill -q k docker run app",
        "--on-lost kill docker -- ./docker-entrypoint.sh",
        "--on-lost kill k -- sudo -u docker du /var/lib/docker",
        "--on-lost kill k -- env CLIENT=/usr/bin/docker job",
        "--on-lost kill k -- docker system prune -f",
        "--on-lost kill k -- podman pull app",
        "--on-lost kill k -- kubectl apply -f app.yml",
        "--on-lost kill k -c 'echo \"next; docker run\" # ; docker run'",
    ] {
        let said = messages_of(&bench, &format!("run {arguments}"));
        assert!(!said.contains(ADVICE) && !said.contains("Usage"), "{arguments}: {said}");
    }
}
