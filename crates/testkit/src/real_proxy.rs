//! Real proxies in front of a server: twemproxy and Envoy.

use std::fs;
use std::net::TcpStream;
use std::path::Path;

use crate::Server;
use crate::is_installed;
use crate::process::OwnedProcess;
use crate::server::{Port, bound_command, named_by, on_path, spawn};
use crate::wait::{patient, until};

/// A running twemproxy or Envoy, which is killed on drop.
#[derive(Debug)]
pub struct RealProxy {
    _process: OwnedProcess,
    port: Port,
}

impl RealProxy {
    /// Starts twemproxy, if `nutcracker` is installed. It supports scripts but not Pub/Sub.
    #[must_use]
    pub fn twemproxy(server: &Server) -> Option<Self> {
        Self::sharding_twemproxy(&[server])
    }

    /// As [`twemproxy`](Self::twemproxy), which spreads the keys over `servers`.
    #[must_use]
    pub fn sharding_twemproxy(servers: &[&Server]) -> Option<Self> {
        let server = servers[0];
        let shards: Vec<_> =
            servers.iter().map(|it| format!("   - {}:1\n", it.address())).collect();
        let program = is_installed("nutcracker").then(|| on_path("nutcracker"))??;
        let (port, statistics) = (reserve(), reserve());
        let config = server.dir().join("twemproxy.yml");
        let text = format!(
            "locks:\n  listen: 127.0.0.1:{}\n  hash: fnv1a_64\n  hash_tag: \"{{}}\"\n  \
             distribution: ketama\n  redis: true\n  servers:\n{}",
            port.number(),
            shards.concat()
        );
        fs::write(&config, text).expect("the server's directory can be written to");
        let log = server.dir().join("twemproxy.log");
        let statistics = statistics.number().to_string();
        let args = ["-c", shown(&config), "-o", shown(&log), "-a", "127.0.0.1", "-s", &statistics];
        Some(Self::start(&program, &args, port))
    }

    /// Starts Envoy, if `REDISMUTEX_ENVOY` or the `PATH` has it. It supports scripts, but neither
    /// RESP3 nor Pub/Sub.
    #[must_use]
    pub fn envoy(server: &Server) -> Option<Self> {
        let Some(program) = named_by("REDISMUTEX_ENVOY").or_else(|| on_path("envoy")) else {
            eprintln!("Envoy: left out; there is no `envoy` on the PATH");
            return None;
        };
        let (port, config) = (reserve(), server.dir().join("envoy.yml"));
        let text = ENVOY
            .replace("LISTEN", &port.number().to_string())
            .replace("SERVER", &server.port().to_string());
        fs::write(&config, text).expect("the server's directory can be written to");
        let log = server.dir().join("envoy.log");
        // Several Envoys on one machine need distinct base ids, hence `--use-dynamic-base-id`.
        let args = ["-c", shown(&config), "--log-path", shown(&log), "--concurrency", "1"];
        let args = [&args[..], &["--use-dynamic-base-id", "-l", "warning"]].concat();
        Some(Self::start(&program, &args, port))
    }

    /// [`bare_url`](Self::bare_url), made [`patient`]. Further parameters follow with `&`.
    #[must_use]
    pub fn url(&self) -> String {
        patient(self.bare_url())
    }

    /// `redis://127.0.0.1:port`.
    #[must_use]
    pub fn bare_url(&self) -> String {
        format!("redis://127.0.0.1:{}", self.port.number())
    }

    fn start(program: &Path, args: &[&str], port: Port) -> Self {
        let mut command = bound_command(program);
        command.args(args);
        let process = spawn(command).unwrap_or_else(|error| panic!("{program:?}: {error}"));
        let this = Self { _process: OwnedProcess::new(process), port };
        until(&format!("{program:?} listens"), || {
            let connected = TcpStream::connect(("127.0.0.1", this.port.number()));
            connected.map(drop).map_err(|error| error.to_string())
        });
        this
    }
}

fn reserve() -> Port {
    Port::reserve().expect("a free port")
}

fn shown(path: &Path) -> &str {
    path.to_str().expect("temporary directories have plain names")
}

const ENVOY: &str = r#"
static_resources:
  listeners:
  - name: locks
    address: { socket_address: { address: 127.0.0.1, port_value: LISTEN } }
    filter_chains:
    - filters:
      - name: envoy.filters.network.redis_proxy
        typed_config:
          "@type": type.googleapis.com/envoy.extensions.filters.network.redis_proxy.v3.RedisProxy
          stat_prefix: locks
          settings: { op_timeout: 5s, enable_hashtagging: true }
          prefix_routes: { catch_all_route: { cluster: locks } }
  clusters:
  - name: locks
    connect_timeout: 1s
    type: STATIC
    lb_policy: MAGLEV
    load_assignment:
      cluster_name: locks
      endpoints:
      - lb_endpoints:
        - endpoint:
            address: { socket_address: { address: 127.0.0.1, port_value: SERVER } }
"#;
