//! The commands of the documents, run by a shell as a reader would run them.
//!
//! Examples in Rust are doc tests, examples in Python are tests of the Python package.

use crate::support::{CommandOutput, call, patience};
use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use redismutex_testkit::{Cluster, Flavor, PATIENCE, Server};
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use yaml_rust2::{Yaml, YamlLoader};

/// What the documents call besides `redismutex`. Here these programs succeed and do nothing.
const OTHER_PROGRAMS: &[&str] = &[
    "backup",
    "cargo",
    "kubectl",
    "pip",
    "pipx",
    "psql",
    "python",
    "redis-cli",
    "redis-server",
    "report",
    "rustup",
    "scheduler",
    "sudo",
    "uvx",
];

/// One fenced block.
struct Block {
    /// File and line.
    place: String,
    language: String,
    text: String,
}

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

fn documents() -> Vec<PathBuf> {
    let pattern = glob::Pattern::escape(root().to_str().unwrap()) + "/docs/**/*.md";
    let pages = glob::glob(&pattern).unwrap().map(Result::unwrap);
    // python/tests/project/test_tutorial.py types these commands into two terminals.
    let pages = pages.filter(|page| !page.ends_with("start/tutorial.md"));
    let others = ["README.md", "CONTRIBUTING.md", "python/README.md", "deploy/README.md"]
        .map(|name| root().join(name));
    others.into_iter().chain(pages).collect()
}

fn blocks(document: &Path) -> Vec<Block> {
    let text = fs::read_to_string(document).unwrap();
    let name = document.file_name().unwrap().display();
    let mut blocks: Vec<Block> = Vec::new();
    let mut indent = None;
    for (line, at) in text.lines().zip(1..) {
        match (line.trim_start().strip_prefix("```"), indent) {
            (Some(language), None) => {
                indent = Some(line.len() - line.trim_start().len());
                let (place, language) = (format!("{name}:{at}"), language.to_owned());
                blocks.push(Block { place, language, text: String::new() });
            }
            (Some(_), Some(_)) => indent = None,
            (None, Some(indent)) => {
                let block = blocks.last_mut().unwrap();
                block.text += line.get(indent..).unwrap_or_default();
                block.text += "\n";
            }
            (None, None) => {}
        }
    }
    blocks
}

/// What a shell has to run for a block; `None` for a block without commands.
fn script(block: &Block) -> Option<String> {
    let lines = block.text.lines();
    let lines: Vec<String> = match &*block.language {
        "sh" => return Some(block.text.clone()),
        "console" => lines.filter_map(|line| line.strip_prefix("$ ")).map(str::to_owned).collect(),
        "cron" => lines.filter_map(cron).collect(),
        // python/tests/servers/test_sentinel_prestop.py runs that hook, which needs Sentinels.
        "yaml" if block.text.contains("sentinel-prestop.sh") => return None,
        // python/tests/project/test_container_probe.py runs that probe, which needs a service.
        "yaml" if block.text.starts_with("livenessProbe:") => return None,
        "yaml" => {
            let documents = YamlLoader::load_from_str(&block.text).expect(&block.place);
            documents.iter().flat_map(steps).collect()
        }
        "dockerfile" => vec![container(&block.text)],
        // Run by other tests, or nothing to run; "py" marks the signatures of the reference.
        "rust" | "rust,no_run" | "python" | "py" | "sql" | "toml" | "text" | "" => return None,
        other => panic!("{}: nothing runs blocks of {other:?}", block.place),
    };
    (!lines.is_empty()).then(|| lines.join("\n"))
}

/// A line of a crontab: a variable, or a command after five fields.
fn cron(line: &str) -> Option<String> {
    if line.starts_with('#') {
        return None;
    }
    match line.split_once("  ") {
        Some((_, command)) => Some(command.to_owned()),
        // cron gives no meaning to a value's `&`.
        None => Some(format!("export '{line}'")),
    }
}

/// The commands of a workflow, `run: …`, and of a container, `command: […]`. Each step of a
/// workflow has a shell of its own, which is given what earlier steps wrote to `GITHUB_ENV`.
fn steps(yaml: &Yaml) -> Vec<String> {
    match yaml {
        Yaml::Array(items) => items.iter().flat_map(steps).collect(),
        Yaml::Hash(fields) => fields
            .iter()
            .flat_map(|(name, value)| match (name.as_str(), value) {
                (Some("run"), Yaml::String(step)) => {
                    vec![format!("(set -a; . \"$GITHUB_ENV\"\n{step}\n)")]
                }
                (Some("command"), Yaml::Array(words)) => {
                    vec![words.iter().map(word).collect::<Vec<_>>().join(" ")]
                }
                _ => steps(value),
            })
            .collect(),
        _ => Vec::new(),
    }
}

fn word(yaml: &Yaml) -> String {
    let word = match yaml {
        Yaml::String(word) | Yaml::Real(word) => word.clone(),
        Yaml::Integer(number) => number.to_string(),
        other => panic!("{other:?} is no word of a command"),
    };
    let is_plain = word.chars().all(|c| c.is_ascii_alphanumeric() || "-_./:*".contains(c));
    if is_plain { word } else { format!("'{word}'") }
}

/// What a container runs: its ENTRYPOINT with the words of its CMD.
fn container(text: &str) -> String {
    let lists = text.lines().filter_map(|line| {
        let (instruction, list) = line.split_once(' ')?;
        ["ENTRYPOINT", "CMD"].contains(&instruction).then_some(list)
    });
    let words = lists.flat_map(|list| serde_json::from_str::<Vec<String>>(list).unwrap());
    words.collect::<Vec<_>>().join(" ")
}

/// A home directory with the programs that the documents name in `bin/`, and a server.
struct Reader {
    home: tempfile::TempDir,
    server: Server,
}

impl Reader {
    fn new() -> Self {
        let reader = Self { home: tempfile::tempdir().unwrap(), server: Server::start() };
        fs::create_dir(reader.file("bin")).unwrap();
        for name in OTHER_PROGRAMS {
            reader.add_program(&format!("bin/{name}"), "exit 0");
        }
        reader.add_program("bin/git", "mkdir redismutex");
        reader.add_program("bin/gcloud", "echo token");
        // These do not end by themselves. If one does, `kill` fails.
        let program = env!("CARGO_BIN_EXE_redismutex");
        let text = format!(
            "case \"$1 $2\" in exporter* | top* | 'once --repeat')
             {program} \"$@\" & sleep 1; kill $! && wait ;;
             *) exec {program} \"$@\" ;; esac"
        );
        reader.add_program("bin/redismutex", &text);
        std::os::unix::fs::symlink(Flavor::Any.find().unwrap(), reader.file("bin/valkey-server"))
            .unwrap();
        reader
    }

    fn file(&self, name: &str) -> PathBuf {
        self.home.path().join(name)
    }

    fn add_program(&self, name: &str, text: &str) {
        let file = self.file(name);
        fs::write(&file, format!("#!/bin/sh\n{text}\n")).unwrap();
        fs::set_permissions(&file, fs::Permissions::from_mode(0o755)).unwrap();
    }

    /// The script with this reader's server and programs.
    fn localized(&self, script: &str) -> String {
        let mut text = String::new();
        let mut rest = script;
        while let Some((before, after)) = rest.split_once("redis://") {
            let end = after.find(|c: char| c.is_whitespace() || "'\"".contains(c));
            text = text + before + &self.server.url();
            rest = &after[end.unwrap_or(after.len())..];
        }
        text += rest;
        let finds_shell = text.contains("redismutex hold ") && !text.contains("--pid");
        if finds_shell && !redismutex_testkit::has_procfs("`hold` without `--pid`") {
            text = text.replace("redismutex hold ", "redismutex hold --pid $$ ");
        }
        let text = text.replace("/usr/local/bin/", "bin/").replace(" /", " ./");
        text.replace("0.0.0.0:9797", "127.0.0.1:0")
    }

    fn run(&self, script: &str) -> CommandOutput {
        let script = self.localized(script);
        let words = script.split(|c: char| c.is_whitespace() || "'\"".contains(c));
        let scripts = words.filter_map(|word| word.strip_prefix("./"));
        for name in scripts.filter(|name| !name.is_empty() && !self.file(name).exists()) {
            self.add_program(name, "exit 0");
        }
        self.server.admin().flush_all();
        fs::write(self.file("github"), "").unwrap();
        let path = std::env::var("PATH").unwrap();
        let mut shell = Command::new("sh");
        shell
            .args(["-ec", &script])
            .process_group(0)
            .current_dir(self.home.path())
            .stdin(Stdio::null());
        shell
            .env("PATH", format!("{}:{path}", self.file("bin").display()))
            .env("HOME", self.home.path())
            .env("GITHUB_ENV", self.file("github"))
            .env("REDISMUTEX_URL", self.server.url())
            .env("REDISMUTEX_LOCAL_DIR", self.file("local"))
            .env_remove("REDIS_URL");
        let shell = shell.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        let group = Pid::from_raw(shell.id().try_into().unwrap());
        let (sender, ended) = std::sync::mpsc::channel();
        std::thread::spawn(move || sender.send(shell.wait_with_output().unwrap()));
        let output = ended.recv_timeout(PATIENCE).or_else(|_| {
            let _ = killpg(group, Signal::SIGTERM);
            ended.recv()
        });
        output.unwrap().into()
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        self.run("redismutex local stop --force");
    }
}

#[test]
fn commands_of_the_documents_succeed() {
    let reader = Reader::new();
    let mut failures = Vec::new();
    let mut count = 0;
    for block in documents().iter().flat_map(|document| blocks(document)) {
        let Some(script) = script(&block) else { continue };
        let output = reader.run(&script);
        count += 1;
        // The example for Sentinel has no real hosts: it must be understood, and find no server.
        let expected = if script.contains("redis+sentinel://") { 69 } else { 0 };
        if output.code != expected {
            failures.push(format!(
                "{}: exit code {}\n{script}\n{}",
                block.place, output.code, output.stderr
            ));
        }
    }
    assert!(count > 25, "only {count} blocks with commands were found");
    assert!(failures.is_empty(), "{}", failures.join("\n\n"));
}

/// The names and texts of the systemd units in `deploy/`.
fn units() -> [(&'static str, String); 3] {
    ["leader.service", "report.service", "report.timer"]
        .map(|name| (name, fs::read_to_string(root().join("deploy").join(name)).unwrap()))
}

#[test]
fn commands_of_the_units_succeed() {
    let reader = Reader::new();
    for (name, text) in units().iter().filter(|(name, _)| name.ends_with(".service")) {
        let line = text.lines().find_map(|line| line.strip_prefix("ExecStart=")).expect(name);
        // systemd searches both /usr/local/bin and /usr/bin, where the Debian package puts it.
        assert!(line.starts_with("redismutex "), "{line}");
        reader.run(line).code(0);
    }
}

#[test]
fn command_of_the_leader_in_a_container_is_that_of_the_unit() {
    let blocks = blocks(&root().join("docs/integrations/systemd-and-containers.md"));
    let recipe = blocks.iter().find(|block| block.text.starts_with("ExecStart=docker")).unwrap();
    let arguments = recipe.text.lines().nth(1).unwrap();
    let command = format!("redismutex {}", arguments.trim());
    let [(_, leader), ..] = units();
    assert!(leader.contains(command.split_once(" -- ").unwrap().0), "{command}");
    Reader::new().run(&command).code(0);
}

#[test]
fn shell_reads_the_whole_url_of_an_environment_file() {
    for (name, text) in units().iter().filter(|(name, _)| name.ends_with(".service")) {
        let line = text.lines().find(|line| line.starts_with("# REDISMUTEX_URL=")).unwrap();
        let script = format!("{}\necho \"$REDISMUTEX_URL\"", line.trim_start_matches("# "));
        let output = Command::new("sh").args(["-c", &script]).output().unwrap();
        let url = CommandOutput::from(output).code(0).stdout;
        assert!(url.starts_with("redis://") && url.contains('&'), "{name}: {url}");
    }
}

/// systemd stops units in the reverse order of `After=`, and a cleanup still needs its lock.
#[test]
fn services_stop_before_a_server_on_their_host() {
    for (name, text) in units().iter().filter(|(name, _)| name.ends_with(".service")) {
        let lists = text.lines().filter_map(|line| line.strip_prefix("After="));
        let earlier: Vec<_> = lists.flat_map(str::split_whitespace).collect();
        for server in ["redis-server", "redis", "valkey-server", "valkey"] {
            assert!(earlier.contains(&&*format!("{server}.service")), "{name} lacks {server}");
        }
    }
}

/// A host that starts the job after `--min-hold` finds the lock free, and runs the job again.
#[test]
fn schedules_start_no_job_late() {
    let [.., (_, timer)] = units();
    let setting = |name| timer.lines().find_map(|line| line.strip_prefix(name));
    assert_eq!((setting("Persistent="), setting("AccuracySec=")), (None, Some("1s")));
    let blocks = blocks(&root().join("docs/integrations/systemd-and-containers.md"));
    let cron_job = blocks.iter().find(|block| block.text.contains("kind: CronJob")).unwrap();
    assert!(cron_job.text.contains("startingDeadlineSeconds: 30"), "{}", cron_job.text);
}

#[test]
#[cfg(target_os = "linux")]
fn systemd_accepts_the_units() {
    if !redismutex_testkit::is_installed("systemd-analyze") {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    // The host's own units are left out, since it may have none. Every service requires this one.
    fs::write(dir.path().join("sysinit.target"), "[Unit]\n").unwrap();
    let mut verify = Command::new("systemd-analyze");
    verify.arg("verify").env("SYSTEMD_UNIT_PATH", dir.path());
    for (name, text) in units() {
        let text =
            text.replace("=redismutex ", concat!("=", env!("CARGO_BIN_EXE_redismutex"), " "));
        fs::write(dir.path().join(name), text).unwrap();
        verify.arg(dir.path().join(name));
    }
    // A wrong setting is only a warning, which names its unit.
    let said = CommandOutput::from(verify.output().unwrap()).code(0).stderr;
    assert!(units().iter().all(|(name, _)| !said.contains(name)), "{said}");
}

#[test]
fn pre_stop_hook_lets_a_primary_stop_without_a_pause() {
    let blocks = blocks(&root().join("deploy/README.md"));
    let hook =
        blocks.iter().find(|block| block.text.contains("preStop:")).and_then(script).unwrap();
    let (reader, cluster) = (Reader::new(), Cluster::builder().replicas(1).start());
    let stop = |pod: &Server| {
        // In a pod, redis-cli reaches the pod's own server unless it is given another one.
        let (path, port) = (std::env::var("PATH").unwrap(), pod.port());
        let client = format!("PATH='{path}' exec redis-cli -p {port} \"$@\"");
        reader.add_program("bin/redis-cli", &client);
        let output = reader.run(&format!("export REDISMUTEX_URL={}\n{hook}", cluster.url()));
        assert_eq!(output.code, 0, "{output:?}");
    };
    let primary = &cluster.servers()[0];
    let (key, replica) = (cluster.key_at(primary), cluster.shard(primary)[1]);
    stop(replica);
    assert!(primary.is_primary());

    stop(primary);
    primary.kill9();
    let url = format!("redis+cluster://{}", replica.address());
    let output = call(&url, &["run", "--wait", patience(), &key, "--", "true"]);
    assert!(output.code == 0 && replica.is_primary(), "{output:?}");
}
