//! The project's own commands. What each does is in [`USAGE`].
//!
//! Knows the commands and their options. Must not depend on the library: this binary has to be
//! there within seconds, also while the library does not compile.

mod api;
mod args;
mod bench;
mod check;
mod demo;
mod image;
mod matrix;
mod msrv;
mod package;
mod pictures;
mod python;
mod release;
mod run;
mod servers;
mod site;
mod slow;
mod test;

use std::path::Path;
use std::process::ExitCode;

use args::Args;
use run::Result;

/// What `cargo xtask help` prints.
const USAGE: &str = "\
cargo xtask <command>

  demo                    see eight processes take turns on one key
    --url URL               on your own server (default: a private one, started for it)
    --sentinel              on a private service with Sentinels, with a failover in the middle
    --cluster               on a private cluster, with a failover in the middle
    --workers N             that many processes (default 8)
    --seconds S             for that long (default 5)
    --picture FILE          write the timeline as SVG, too

  test                    everything that must hold before a change goes in
    --only STEP             one step: servers, check, unit, doc, demo, chaos, wheel, python
    --matrix                instead: locks on every version of the servers, in a table
  check                   format, clippy, docs, import direction
  msrv                    the published crates with the oldest Rust that they promise
  wasm                    the core where there are no sockets, threads or clocks

  bench                   measure, and write docs/benchmarks.md
    --quick                 rougher, in a fraction of the time, and nothing is written
    --page                  write the page again from the last results
  chaos                   holders killed at random, the history checked
    --seconds N             for that long (default 60)
    --topology NAME         sentinel, cluster or quorum: servers fail over, die and stop, too
  failovers               real failovers, compared with how other libraries lock
    --count N               that many (default 30)
  frameworks              1 000 jobs of Celery and of APScheduler, with kill -9 and latency
  scoreboard              what other lock libraries do when things go wrong: docs/scoreboard.md
  simulate                every kind of fault in virtual time, every promise checked
    --seeds N               that many runs (default 1000)
    --failovers N           only runs with failovers, until there were that many
    --weather NAME          only runs in that weather (docs/appendix/simulation.md)
    --from N                the first of them (default 0)
    --seed N                one run again, with all that happened in it
  mutants                 mistakes made on purpose: each must break a promise
  fuzz                    the parsers, under a memory limit (needs cargo-fuzz)
    --seconds N             for that long (default 300)

  pictures                draw docs/images/ with the program's own code
    --check                 only tell whether they are up to date

  package                 the static program, its Debian package and its image: target/package/
    --target TRIPLE         for another kind of machine
  api                     list the public API in crates/*/public-api.txt
    --check                 only tell whether the lists are up to date
  release                 everything that a release publishes, packed and tried
  site                    the documents as a searchable site in target/site/

  servers                 fetch the test servers into target/servers/
    --more                  also Redis 7.2 and 8.8 and Valkey 9.0, which `test` does without
";

fn main() -> ExitCode {
    let mut args = Args::from_env();
    let command = args.word().unwrap_or_else(|| "help".to_owned());
    match dispatch(&command, args) {
        Ok(()) => ExitCode::SUCCESS,
        Err(why) => {
            eprintln!("xtask {command}: {why}");
            ExitCode::FAILURE
        }
    }
}

fn dispatch(command: &str, mut args: Args) -> Result {
    match command {
        "demo" => demo::command(&demo_options(args)?),
        "test" => test::command(args),
        "check" => args.end().and_then(|()| check::command()),
        "msrv" => args.end().and_then(|()| msrv::command()),
        "wasm" => args.end().and_then(|()| msrv::wasm()),
        "pictures" => {
            let check = args.flag("--check");
            args.end()?;
            pictures::command(check)
        }
        "package" => {
            let target = args.option("--target")?;
            args.end()?;
            package::command(target)
        }
        "api" => {
            let check = args.flag("--check");
            args.end()?;
            api::command(check)
        }
        "release" => args.end().and_then(|()| release::command()),
        "site" => args.end().and_then(|()| site::command()),
        "servers" => {
            let more = args.flag("--more");
            args.end()?;
            servers::command()?;
            if more { servers::more() } else { Ok(()) }
        }
        "bench" => {
            let (quick, only_page) = (args.flag("--quick"), args.flag("--page"));
            args.end()?;
            bench::command(quick, only_page)
        }
        "chaos" => {
            let seconds = args.option("--seconds")?.unwrap_or(60);
            let topology = args.option::<String>("--topology")?;
            args.end()?;
            match topology {
                Some(topology) => slow::chaos_at(&topology, seconds),
                None => slow::chaos(seconds),
            }
        }
        "failovers" => {
            let count = args.option("--count")?.unwrap_or(30);
            args.end()?;
            slow::failovers(count)
        }
        "simulate" => {
            let (seed, seeds) = (args.option("--seed")?, args.option("--seeds")?);
            let (from, failovers) = (args.option("--from")?, args.option("--failovers")?);
            let weather = args.option("--weather")?;
            args.end()?;
            let options =
                [("seed", seed), ("seeds", seeds), ("from", from), ("failovers", failovers)];
            slow::simulate(&options, weather)
        }
        "frameworks" => args.end().and_then(|()| python::frameworks()),
        "scoreboard" => args.end().and_then(|()| python::scoreboard()),
        "fuzz" => {
            let seconds = args.option("--seconds")?.unwrap_or(300);
            args.end()?;
            slow::fuzz(seconds)
        }
        "mutants" => {
            args.end()?;
            slow::mutants()
        }
        // Started by the demo, not by people.
        "keep-server" => match (args.word(), args.word()) {
            (Some(binary), Some(dir)) => demo::keep(Path::new(&binary), Path::new(&dir)),
            _ => Err("takes a server's file and a directory".to_owned()),
        },
        "help" | "-h" | "--help" => {
            print!("{USAGE}");
            Ok(())
        }
        other => Err(format!("there is no command `{other}`\n\n{USAGE}")),
    }
}

fn demo_options(mut args: Args) -> Result<demo::Options> {
    let default = demo::Options::default();
    let several = match (args.flag("--sentinel"), args.flag("--cluster")) {
        (false, false) => None,
        (true, false) => Some(demo::Kind::Sentinel),
        (false, true) => Some(demo::Kind::Cluster),
        (true, true) => return Err("use either --sentinel or --cluster".to_owned()),
    };
    let options = demo::Options {
        url: args.option("--url")?,
        several,
        workers: args.option("--workers")?.unwrap_or(default.workers),
        seconds: args.option("--seconds")?.unwrap_or(default.seconds),
        picture: args.option("--picture")?,
    };
    args.end()?;
    Ok(options)
}
