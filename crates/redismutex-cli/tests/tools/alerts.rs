//! The rules in `deploy/alerts.yml`, together with the other files that an operator copies.

use crate::exporter::{Exporter, read};
use crate::support::{CommandOutput, program_at, until};
use redismutex_testkit::{PATIENCE, Server, is_installed};
use std::collections::BTreeSet;
use std::fs;
use std::net::TcpListener;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

/// The words of the leader's unit between the program and its command. The last is the key.
fn lead_arguments() -> Vec<String> {
    let unit = read("deploy/leader.service");
    let line = unit.lines().find(|line| line.starts_with("ExecStart=")).unwrap();
    line.split(' ').skip(1).take_while(|word| *word != "--").map(str::to_owned).collect()
}

/// Samples that are a minute apart, and all the alerts that they raise within two hours.
struct Case {
    name: &'static str,
    /// Each line has a series, a space, and its values in promtool's notation.
    series: String,
    alerts: &'static [&'static str],
}

/// The series of an exporter at `instance` that is in good health while `values` says 1.
fn exporter(instance: &str, values: &str) -> String {
    ["up", "redismutex_up", "redismutex_grantable", "redismutex_once_keys_omitted"]
        .map(|name| format!("{name}{{{instance}}} {values}\n"))
        .concat()
}

const OLD: &str = r#"job="redismutex",instance="a:1",pod="a""#;
const NEW: &str = r#"job="redismutex",instance="b:1",pod="b""#;
const ALWAYS: &str = "1x120";
const FIRST_HOUR: &str = "1x59 stale";
const SECOND_HOUR: &str = "_x61 1x60";

/// A healthy exporter, and more series of it, each as a name, a label and values.
fn with(series: &[(&str, &str, &str)]) -> String {
    exporter(OLD, ALWAYS) + &at(OLD, series)
}

fn at(instance: &str, series: &[(&str, &str, &str)]) -> String {
    let line = |(name, label, values): &(&str, &str, &str)| {
        format!("redismutex_{name}{{{instance},{label}}} {values}\n")
    };
    series.iter().map(line).collect()
}

fn cases_of_the_server() -> Vec<Case> {
    let server = |name, up: &str, grantable: &str, alerts| {
        let series = at(OLD, &[("up", "", up), ("grantable", "", grantable)]);
        Case { name, series, alerts }
    };
    let outage = "1x9 0x20 1x90";
    let renamed = exporter(r#"job="locks",instance="a:1""#, FIRST_HOUR);
    let dead = |name, series| Case { name, series, alerts: &["ExporterDown"] };
    vec![
        server("a server is down", outage, outage, &["ServerDown"]),
        server("a server is full", ALWAYS, outage, &["NoLockGranted"]),
        server("the exporter may not scan", "0x120", ALWAYS, &["ExporterRestricted"]),
        server("the exporter may not run scripts", ALWAYS, "1x9 stale", &["ExporterRestricted"]),
        server("a server is full, and may not be scanned", "0x120", "0x120", &["ServerDown"]),
        server("a failover with its pause", "1x9 0 1x110", "1x9 0 0 1x109", &[]),
        server(
            "each pause ends in a crash",
            "1 1 1 1 0 1x115",
            "1 1 1 0x5 1x110",
            &["NoLockGranted"],
        ),
        server("each third scrape meets a brief pause", ALWAYS, &"1 0 1 ".repeat(40), &[]),
        dead("an exporter never starts", format!("up{{{OLD}}} 0x120")),
        dead("an exporter of another job leaves the targets", renamed),
    ]
}

fn cases_of_leaders() -> Vec<Case> {
    let key = lead_arguments().pop().unwrap();
    let prefix = format!("prefix={:?}", key.split([':', '/']).next().unwrap());
    let held = |values| ("locks_held", prefix.as_str(), values);
    let for_a_day = |name| (name, prefix.as_str(), "86400+60x120");
    let healthy =
        [held(ALWAYS), for_a_day("longest_hold_seconds"), for_a_day("longest_wait_seconds")];
    let before = exporter(OLD, FIRST_HOUR) + &at(OLD, &[held(FIRST_HOUR)]);
    let moved = before.clone() + &exporter(NEW, SECOND_HOUR);
    let ends = "1x59 0x60";
    let on_server = |instance, name, values| {
        let instance = format!("{instance},server={name:?}");
        exporter(&instance, ALWAYS) + &at(&instance, &[held(values)])
    };
    let case = |name, series, alerts| Case { name, series, alerts };
    vec![
        case("a leader and its standby", with(&healthy), &[]),
        case("the exporter moves", moved.clone() + &at(NEW, &[held(SECOND_HOUR)]), &[]),
        case("the exporter dies beside a leader", before, &["ExporterDown"]),
        case("the leader dies", with(&[held(ends)]), &["NoLeader"]),
        case("the leader dies while the exporter moves", moved, &["NoLeader"]),
        case(
            "the leader dies beside a copy of its unit",
            with(&[held(ends), ("locks_held", r#"prefix="leader""#, ALWAYS)]),
            &["NoLeader"],
        ),
        case(
            "the leader of one server in two dies",
            on_server(OLD, "eu", ends) + &on_server(NEW, "us", ALWAYS),
            &["NoLeader"],
        ),
        case(
            "a leaderboard is free",
            with(&[("locks_held", r#"prefix="leaderboard""#, ends)]),
            &[],
        ),
    ]
}

/// The leaders' keys in the manual, the help and the API's examples, and the usual keys of the
/// schedulers.
fn documented_leader_keys() -> BTreeSet<String> {
    // Each file, and what stands right before a key in it.
    let places = [
        ("docs/guides/leader.md", ".lead(\""),
        ("docs/guides/leader.md", ".lead_with_retry(\""),
        ("docs/guides/leader.md", "redismutex lead "),
        ("docs/integrations/systemd-and-containers.md", "Run `redismutex run "),
        ("docs/reference/cli.md", "  redismutex lead "),
        ("docs/switching/redis-py.md", "Run `redismutex inspect "),
        ("crates/redismutex/src/blocking/leader.rs", ".lead(\""),
        ("crates/redismutex/src/mutex/leader.rs", ".lead(\""),
        ("crates/redismutex-tower/examples/service.rs", ".lead(\""),
        ("python/examples/fastapi_leader.py", "PERIOD_SECONDS = \""),
        ("python/examples/gunicorn_leader.py", "PERIOD_SECONDS = \""),
        ("python/python/redismutex/apscheduler.py", "key=\""),
        ("python/python/redismutex/mutex.py", ".lead(\""),
    ];
    let mut keys = BTreeSet::new();
    for (file, before) in places {
        let text = read(file);
        assert!(text.contains(before), "{file} has no {before}");
        let words = text.split(before).skip(1).filter_map(|rest| rest.split(['"', ' ']).next());
        // A usage line has its options there.
        keys.extend(words.filter(|word| !word.starts_with('[')).map(str::to_owned));
    }
    keys
}

fn cases_of_documented_leaders() -> Vec<Case> {
    let cases = |key: String| {
        let prefix = format!("prefix={:?}", key.split([':', '/']).next().unwrap());
        let held = |values| ("locks_held", prefix.as_str(), values);
        let for_a_day = |name| (name, prefix.as_str(), "86400+60x120");
        let healthy =
            [held(ALWAYS), for_a_day("longest_hold_seconds"), for_a_day("longest_wait_seconds")];
        let name: &str = key.clone().leak();
        [
            Case { name, series: with(&healthy), alerts: &[] },
            Case { name, series: with(&[held("1x59 0x60")]), alerts: &["NoLeader"] },
        ]
    };
    documented_leader_keys().into_iter().flat_map(cases).collect()
}

fn cases_of_locks_and_jobs() -> Vec<Case> {
    let (board, job) = (r#"prefix="leaderboard""#, r#"key="backup""#);
    let one = |name, metric, label, values, alerts| Case {
        name,
        series: with(&[(metric, label, values)]),
        alerts,
    };
    let (success, start) =
        ("once_last_success_timestamp_seconds", "once_last_start_timestamp_seconds");
    // The test's clock begins at 0, so this run is 26 hours old after 90 minutes.
    let yesterday = "-88200x59 stale";
    let before = exporter(OLD, FIRST_HOUR) + &at(OLD, &[(success, job, yesterday)]);
    let after = exporter(NEW, SECOND_HOUR) + &at(NEW, &[(success, job, "_x61 3600x60")]);
    let no_expiry = [("locks_without_expiry", board, ALWAYS), ("waiters", board, ALWAYS)];
    let timeouts = [("busy_total", "", "0+1x120"), ("wait_seconds_sum", "", "0+5x120")];
    let first_timeouts =
        [("busy_total", "", "_x9 40x110"), ("wait_seconds_sum", "", "_x9 200x110")];
    let first_tries = [("busy_total", "", "_x9 40x110"), ("wait_seconds_sum", "", "_x9 1x110")];
    vec![
        one("short waits", "longest_wait_seconds", board, "3x120", &["ConstantWaiting"]),
        one("a long wait", "longest_wait_seconds", board, "0+60x120", &["LongWait"]),
        one("a long hold", "longest_hold_seconds", board, "21000+60x120", &["LongHold"]),
        one("a job fails", "once_last_exit_code", job, "0x9 3x110", &["JobFailed"]),
        one("a job is forgotten", success, job, yesterday, &["JobOverdue"]),
        one("a job never succeeds", start, job, yesterday, &["JobOverdue"]),
        one("the first loss", "lost_total", "", "_x9 1x110", &["LockLost"]),
        one("a user is denied", "unavailable_total", "", "0+1x120", &["Unavailable"]),
        one("one call fails", "unavailable_total", "", "0x9 1x110", &[]),
        Case {
            name: "a key never expires",
            series: with(&no_expiry),
            alerts: &["LockWithoutExpiry"],
        },
        Case { name: "waits time out", series: with(&timeouts), alerts: &["Timeouts"] },
        Case { name: "the first timeouts", series: with(&first_timeouts), alerts: &["Timeouts"] },
        Case { name: "the first tries", series: with(&first_tries), alerts: &[] },
        Case { name: "a job runs after the exporter moved", series: before + &after, alerts: &[] },
    ]
}

/// The case as an item of promtool's `tests`.
fn as_yaml(Case { name, series, alerts }: &Case) -> String {
    let input = series.lines().map(|line| {
        let (series, values) = line.split_once(' ').unwrap();
        format!("{{series: '{series}', values: '{}'}}", values.trim())
    });
    let expected =
        alerts.iter().map(|it| format!("{{labels: '{{alertname=\"Redismutex{it}\"}}', value: 1}}"));
    let [input, expected] = [input.collect::<Vec<_>>(), expected.collect()].map(|it| it.join(", "));
    let fired = r#"max by (alertname) (max_over_time(ALERTS{alertstate="firing"}[2h]))"#;
    let check = format!("{{expr: '{fired} # {name}', eval_time: 2h, exp_samples: [{expected}]}}");
    format!("- {{interval: 1m, input_series: [{input}], promql_expr_test: [{check}]}}\n")
}

#[test]
fn each_alert_fires_in_its_cases_and_in_no_other() {
    if !is_installed("promtool") {
        return;
    }
    let cases = [
        cases_of_the_server(),
        cases_of_leaders(),
        cases_of_documented_leaders(),
        cases_of_locks_and_jobs(),
    ];
    let (dir, rules) = (tempfile::tempdir().unwrap(), read("deploy/alerts.yml"));
    let tests: String = cases.iter().flatten().map(as_yaml).collect();
    fs::write(dir.path().join("alerts.yml"), &rules).unwrap();
    fs::write(dir.path().join("test.yml"), format!("rule_files: [alerts.yml]\ntests:\n{tests}"))
        .unwrap();
    promtool(dir.path(), &["test", "rules", "test.yml"]).code(0);

    let names = rules.lines().filter_map(|line| line.trim().strip_prefix("- alert: Redismutex"));
    let tested: BTreeSet<&str> = cases.iter().flatten().flat_map(|it| it.alerts).copied().collect();
    assert_eq!(names.collect::<BTreeSet<_>>(), tested);
    let guide = read("docs/operations/monitoring.md");
    assert!(tested.iter().all(|name| guide.contains(&format!("| `Redismutex{name}` |"))));
}

fn promtool(dir: &Path, args: &[&str]) -> CommandOutput {
    Command::new("promtool").args(args).current_dir(dir).output().unwrap().into()
}

/// A process that ends with the test.
struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

struct Prometheus {
    _process: Running,
    dir: tempfile::TempDir,
    address: String,
}

impl Prometheus {
    fn start(rules: &str) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let config = "global: {scrape_interval: 5s, evaluation_interval: 5s}\n\
                      rule_files: [alerts.yml]\n\
                      scrape_configs:\n\
                      - {job_name: redismutex, file_sd_configs: [{files: ['*.json']}]}\n";
        fs::write(dir.path().join("prometheus.yml"), config).unwrap();
        fs::write(dir.path().join("alerts.yml"), rules).unwrap();
        let address = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().to_string();
        let mut command = Command::new("prometheus");
        command.current_dir(&dir).args(["--web.listen-address", &address, "--log.level=warn"]);
        command.arg("--config.file").arg(dir.path().join("prometheus.yml"));
        let process = Running(command.arg("--storage.tsdb.path=data").spawn().unwrap());
        Self { _process: process, dir, address }
    }

    /// Makes `exporter` the one target with this `server` label.
    fn scrape(&self, server: &str, exporter: &Exporter) {
        let address = &exporter.address;
        let target =
            format!(r#"[{{"targets": ["{address}"], "labels": {{"server": "{server}"}}}}]"#);
        let [draft, file] =
            ["draft", "json"].map(|it| self.dir.path().join(server).with_extension(it));
        fs::write(&draft, target).unwrap();
        fs::rename(draft, file).unwrap();
    }

    /// Waits until `query` has `count` series, and returns their labels.
    fn wait_for(&self, query: &str, count: usize) -> BTreeSet<String> {
        let (url, began) = (format!("http://{}", self.address), Instant::now());
        loop {
            let reply = promtool(self.dir.path(), &["query", "instant", &url, query]).stdout;
            let series = reply.lines().filter_map(|line| line.split_once(" => "));
            let series: BTreeSet<_> = series.map(|(labels, _)| labels.to_owned()).collect();
            if series.len() >= count {
                return series;
            }
            assert!(began.elapsed() < Duration::from_secs(300) + PATIENCE, "{query}: {reply}");
            std::thread::sleep(Duration::from_secs(2));
        }
    }
}

/// Runs the command line of the leader's unit on two hosts. The service ends with its input.
fn leader_and_standby(server: &Server) -> [Running; 2] {
    [(); 2].map(|()| {
        let mut host = program_at(&server.bare_url(), &[]);
        host.args(lead_arguments()).args(["--", "cat"]).stdin(Stdio::piped());
        Running(host.stderr(Stdio::null()).spawn().unwrap())
    })
}

#[test]
#[ignore = "takes five minutes: cargo xtask slow alerts"]
fn real_prometheus_raises_the_right_alerts() {
    // Only the two limits that no test can wait for are lowered.
    let rules = read("deploy/alerts.yml");
    assert!(rules.contains("> 900") && rules.contains("> 6 * 3600"));
    let prometheus = Prometheus::start(&rules.replace("> 900", "> 9").replace("> 6 * 3600", "> 9"));
    let [healthy, unwatched, full] = [(); 3].map(|()| Server::start());
    let _hosts = [&healthy, &unwatched].map(leader_and_standby);
    let [moving, dying, of_full] =
        [("healthy", &healthy), ("unwatched", &unwatched), ("full", &full)].map(
            |(name, server)| {
                let exporter = Exporter::start(&server.bare_url());
                prometheus.scrape(name, &exporter);
                exporter
            },
        );
    prometheus.wait_for("redismutex_waiters == 1", 2);

    let moved = Exporter::start(&healthy.bare_url());
    prometheus.scrape("healthy", &moved);
    drop((moving, dying));
    full.admin().config_set("maxmemory", "1");
    until("it is seen to be full", || of_full.tells("redismutex_grantable 0"));
    // Longer than the window and the wait of `RedismutexNoLeader` together.
    std::thread::sleep(Duration::from_secs(260));

    let fired = r#"max by (alertname, server) (max_over_time(ALERTS{alertstate="firing"}[1h]))"#;
    let expected = [
        r#"{alertname="RedismutexExporterDown", server="unwatched"}"#,
        r#"{alertname="RedismutexNoLockGranted", server="full"}"#,
    ];
    assert_eq!(prometheus.wait_for(fired, 2), expected.map(str::to_owned).into());
    prometheus.wait_for(r#"redismutex_longest_wait_seconds{server="healthy"} > 200"#, 1);
}
