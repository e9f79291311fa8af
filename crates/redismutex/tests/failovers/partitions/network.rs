//! Two network namespaces with one link between them, and the processes that run in them.
//!
//! The namespaces have no names and no link to the host. The kernel removes each with its last
//! process, and kills those when the test ends in any way.

use std::ffi::OsStr;
use std::io::{BufRead, BufReader};
use std::net::{Ipv4Addr, SocketAddr};
use std::process::{Child, Command, Stdio};

/// The port of the first of three Sentinels. Data servers have lower ones.
pub(super) const SENTINEL_PORT: u16 = 26379;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Side {
    /// The side of the first primary.
    Isolated = 1,
    Majority = 2,
}

impl Side {
    pub(super) const BOTH: [Self; 2] = [Self::Isolated, Self::Majority];

    pub(super) fn at(self, port: u16) -> SocketAddr {
        (Ipv4Addr::new(10, 0, 0, self as u8), port).into()
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Cut {
    /// Drops packets where they arrive, so that no sender gets an error.
    DropPackets,
    /// Senders get an error at once, and Sentinels flag their peers as disconnected.
    LinkDown,
    /// Drops only the packets to and from Sentinels.
    HideSentinels,
}

/// A process with piped input and output, which is killed on drop.
pub(super) struct Process(pub(super) Child);

impl Process {
    pub(super) fn start(command: &mut Command) -> Self {
        let child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
        Self(child.unwrap_or_else(|error| panic!("cannot run {command:?}: {error}")))
    }

    pub(super) fn kill(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }

    /// Waits for a line with `word`, and returns what follows it. Later lines may be dropped.
    pub(super) fn hear(&mut self, word: &str) -> String {
        let mut lines = BufReader::new(self.0.stdout.as_mut().unwrap()).lines();
        let rest = lines.find_map(|line| Some(line.unwrap().split_once(word)?.1.to_owned()));
        rest.unwrap_or_else(|| panic!("process {} ended before it said {word:?}", self.0.id()))
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill();
    }
}

/// A command whose process ends with the thread that starts it.
fn bound(program: &str) -> Command {
    let mut command = Command::new("setpriv");
    command.args(["--pdeathsig", "KILL", "--", program]);
    command
}

/// The process that keeps each side's namespace alive.
pub(super) struct Network([Process; 2]);

impl Network {
    pub(super) fn new() -> Self {
        let network = Self(Side::BOTH.map(|_| {
            let script = "echo unshared; exec cat";
            let mut keeper = Process::start(bound("unshare").args(["--net", "sh", "-c", script]));
            // Until then the process is in the host's namespace, which no command may change.
            keeper.hear("unshared");
            keeper
        }));
        let peer = network.pid(Side::Majority);
        network.run(Side::Isolated, &format!("ip link add wire type veth peer wire netns {peer}"));
        for side in Side::BOTH {
            network.run(side, &format!("ip address add {}/24 dev wire", side.at(0).ip()));
            network.run(side, "ip link set wire up");
            network.run(side, "ip link set lo up");
            network.run(side, "nft add table ip cut");
            network.run(side, "nft add chain ip cut input { type filter hook input priority 0 ; }");
        }
        network
    }

    fn pid(&self, side: Side) -> u32 {
        self.0[usize::from(side == Side::Majority)].0.id()
    }

    pub(super) fn command(&self, side: Side, program: impl AsRef<OsStr>) -> Command {
        let mut command = bound("nsenter");
        command.args(["--net", "--target", &self.pid(side).to_string(), "--"]).arg(program);
        command
    }

    pub(super) fn run(&self, side: Side, line: &str) {
        let (program, args) = line.split_once(' ').unwrap();
        let status = self.command(side, program).args(args.split(' ')).status().unwrap();
        assert!(status.success(), "`{line}` failed");
    }

    pub(super) fn cut(&self, cut: Cut) {
        let rule = "nft add rule ip cut input iifname wire";
        for (side, port) in [(Side::Isolated, "sport"), (Side::Majority, "dport")] {
            let line = match cut {
                Cut::DropPackets => format!("{rule} drop"),
                Cut::LinkDown => "ip link set wire down".to_owned(),
                Cut::HideSentinels => {
                    format!("{rule} tcp {port} {SENTINEL_PORT}-{} drop", SENTINEL_PORT + 2)
                }
            };
            self.run(side, &line);
        }
    }

    /// Lets the `packets` that an nft expression matches through the cut to `side`.
    pub(super) fn admit(&self, side: Side, packets: &str) {
        self.run(side, &format!("nft insert rule ip cut input {packets} accept"));
    }

    /// Leads both sides' new connections for `address` to the host of `target`. Open ones stay.
    pub(super) fn redirect(&self, address: Ipv4Addr, target: Side) {
        let rule = format!("ip daddr {address} dnat to {}", target.at(0).ip());
        for side in Side::BOTH {
            self.run(side, "nft add chain ip cut output { type nat hook output priority 0 ; }");
            self.run(side, &format!("nft insert rule ip cut output {rule}"));
        }
    }

    pub(super) fn heal(&self) {
        for side in Side::BOTH {
            self.run(side, "nft flush chain ip cut input");
            self.run(side, "ip link set wire up");
        }
    }
}
