//! Controls `demo-servers`, which runs a Sentinel service or a cluster for the demo.

use std::io::{BufRead as _, BufReader, Write as _};
use std::path::Path;
use std::process::{Child, ChildStdout, Command, Stdio};
use std::sync::Mutex;

use crate::run::Result;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Topology {
    Sentinel,
    Cluster,
}

impl Topology {
    fn word(self) -> &'static str {
        match self {
            Self::Sentinel => "sentinel",
            Self::Cluster => "cluster",
        }
    }

    pub(crate) fn about(self) -> &'static str {
        match self {
            Self::Sentinel => "a private primary with a replica and three Sentinels",
            Self::Cluster => "a private cluster of three primaries and three replicas",
        }
    }
}

/// The running servers, which stop even if the demo is killed.
pub(crate) struct FailoverServers {
    program: Child,
    stdout: Mutex<BufReader<ChildStdout>>,
    pub(crate) url: String,
}

impl FailoverServers {
    /// Starts the servers. Failovers replace the primary that owns `key`.
    pub(crate) fn start(program: &Path, topology: Topology, key: &str) -> Result<Self> {
        let mut command = Command::new(program);
        command.args([topology.word(), key]).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut program = command.spawn().map_err(|e| format!("cannot start demo-servers: {e}"))?;
        let stdout = program.stdout.take().ok_or("demo-servers has no output")?;
        let stdout = Mutex::new(BufReader::new(stdout));
        let url = String::new();
        let mut this = Self { program, stdout, url };
        this.url = this.line()?;
        Ok(this)
    }

    fn line(&self) -> Result<String> {
        let mut line = String::new();
        let mut stdout = self.stdout.lock().map_err(|_| "a reader of demo-servers panicked")?;
        match stdout.read_line(&mut line) {
            Ok(1..) => Ok(line.trim().to_owned()),
            _ => Err("demo-servers exited; see its error above".to_owned()),
        }
    }

    /// Promotes a replica and returns the start time of the failover.
    pub(crate) fn fail_over(&self) -> Result<u64> {
        let request = self.program.stdin.as_ref().map(|mut input| input.write_all(b"fail over\n"));
        if !matches!(request, Some(Ok(()))) {
            return Err("the servers ended too early".to_owned());
        }
        self.line()?.parse().map_err(|_| "demo-servers printed no time".to_owned())
    }
}

impl Drop for FailoverServers {
    fn drop(&mut self) {
        drop(self.program.stdin.take());
        let _ = self.program.wait();
    }
}
