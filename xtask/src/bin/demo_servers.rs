//! Runs the servers of `cargo xtask demo --sentinel` and `--cluster`, and fails over on request.

use std::io;
use std::process::ExitCode;

use redismutex_testkit::cluster::Failover;
use redismutex_testkit::history::now_ns;
use redismutex_testkit::{Cluster, Sentinels};

fn main() -> ExitCode {
    let words: Vec<String> = std::env::args().skip(1).collect();
    match words.iter().map(String::as_str).collect::<Vec<_>>().as_slice() {
        ["sentinel", _] => {
            let sentinels = Sentinels::start();
            sentinels.allow_automatic_failover();
            serve(&sentinels.url(), || {
                sentinels.failover();
            });
        }
        ["cluster", key] => {
            let cluster = Cluster::builder().replicas(1).start();
            cluster.allow_automatic_failover();
            let owner = cluster.owner_of_key(key);
            serve(&cluster.url(), || {
                cluster.failover(owner, Failover::Planned);
            });
        }
        _ => {
            eprintln!("started by `cargo xtask demo`: sentinel KEY or cluster KEY");
            return ExitCode::FAILURE;
        }
    }
    ExitCode::SUCCESS
}

/// Prints the URL, then fails over once for each line of stdin. Returns at the end of stdin, so the
/// servers stop even if the demo is killed.
fn serve(url: &str, fail_over: impl Fn()) {
    println!("{url}");
    while io::stdin().read_line(&mut String::new()).is_ok_and(|length| length > 0) {
        let begin = now_ns();
        fail_over();
        println!("{begin}");
    }
}
