//! The examples in `--help` and in the man pages.

/// A command line and its description.
type Example = (&'static str, &'static str);

const EXAMPLES: &[(&str, &[Example])] = &[
    (
        "redismutex",
        &[
            (
                "redismutex run deploy/production -- ./deploy.sh",
                "one deployment at a time, in order",
            ),
            ("redismutex ls", "list the held locks"),
            ("redismutex doctor", "check that locks work for this user"),
        ],
    ),
    (
        "run",
        &[
            ("redismutex run deploy/production -- ./deploy.sh", "wait in line, run, release"),
            (
                "redismutex run -n --wait-out-pause --quiet-busy --min-hold 1m cron/report -- report",
                "the same line in the crontab of every host: one of them runs it",
            ),
            (
                "redismutex run -w 15m import -c 'psql -f import.sql'",
                "give up after a quarter of an hour",
            ),
            ("redismutex run --limit 5 api -- ./fetch.sh", "at most five at a time"),
        ],
    ),
    (
        "lead",
        &[(
            "redismutex lead leader-scheduler -- ./scheduler",
            "on every host: one of them runs it, and another takes over when that host fails",
        )],
    ),
    (
        "once",
        &[
            (
                "redismutex once --every 1h report -- report",
                "the same line on every host, in any minute of the hour: one of them runs it",
            ),
            (
                "redismutex once --repeat --every 1h report -- report",
                "for containers without cron: keep running, and try every hour",
            ),
            (
                "redismutex once --cron '5 3 * * *' --retry 2 backup -- backup",
                "after 03:05 UTC, with up to two retries on other hosts",
            ),
        ],
    ),
    (
        "hold",
        &[(
            "redismutex hold deploy/production",
            // The single quotes keep a shell that evaluates the help from taking a lock.
            "in a script, write the line 'eval \"$(redismutex hold -- \"$KEY\")\" || exit'",
        )],
    ),
    (
        "ls",
        &[
            ("redismutex ls 'jobs:*'", "include the locks of other programs"),
            ("redismutex ls --watch=5", "every five seconds"),
            (
                "redismutex ls --json | jq -r 'select(.waiting > 3).key'",
                "the keys with more than three waiters",
            ),
        ],
    ),
    ("inspect", &[("redismutex inspect deploy/production", "show the holder and the waiters")]),
    (
        "wait",
        &[(
            "redismutex wait -w 10m deploy/production",
            "wait up to ten minutes for the deployment to end",
        )],
    ),
    (
        "release",
        &[(
            "redismutex release --force deploy/production",
            "take the lock from its holder, after confirmation",
        )],
    ),
    (
        "pause",
        &[
            ("redismutex pause", "show the pause of each primary"),
            (
                "redismutex pause --prove",
                "after a planned failover, before restarting the former primary",
            ),
            ("redismutex pause --end", "grant new locks now, after confirmation"),
            ("redismutex pause --set-length 20s", "after lowering longest_lease in all clients"),
        ],
    ),
    (
        "doctor",
        &[
            ("redismutex doctor", "as the user in the URL"),
            ("redismutex doctor 'app:*'", "for a user that is limited to these keys"),
        ],
    ),
    ("top", &[("redismutex top 'jobs:*'", "include the locks of other programs")]),
    (
        "exporter",
        &[
            ("redismutex exporter", "on 127.0.0.1:9797"),
            ("redismutex exporter --listen 0.0.0.0:9797", "for a Prometheus on another host"),
        ],
    ),
    ("local", &[("redismutex local status", "print its URL if it is running")]),
    ("completions", &[("redismutex completions bash", "print the script for bash")]),
    ("man", &[("redismutex man run", "the page of `run`")]),
];

pub(crate) fn of(command: &str) -> &'static [Example] {
    EXAMPLES.iter().find(|(name, _)| *name == command).map_or(&[], |(_, examples)| examples)
}

pub(super) fn help(command: &str) -> String {
    let lines = of(command).iter().map(|(line, what)| format!("  {line}\n      {what}\n"));
    format!("Examples:\n{}", lines.collect::<String>())
}
