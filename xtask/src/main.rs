//! The project's development commands; see [`USAGE`].
//!
//! This binary does not depend on the library, so it builds in seconds and runs even when the
//! library does not compile.

mod bench;
mod check;
mod delays;
mod demo;
mod frameworks;
mod generics;
mod image;
mod installs;
mod lock_order;
mod lowest;
mod matrix;
mod newest;
mod notices;
mod package;
mod pictures;
mod platforms;
mod python;
mod recovery;
mod release;
mod released;
mod run;
mod servers;
mod site;
mod slow;
mod stops;
mod test;
mod toolchain;
mod windows;

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::ExitCode;
use std::str::FromStr;

use pico_args::Arguments;
use run::Result;

const USAGE: &str = "\
cargo xtask <command>

Demo:
  demo                    see eight processes take turns on one key
    --url URL               on your own server (default: a private one, started for it)
    --sentinel              on a private service with Sentinels, with a failover in the middle
    --cluster               on a private cluster, with a failover in the middle
    --workers N             that many processes (default 8)
    --limit N               a semaphore: up to N of them at a time
    --seconds S             for that long (default 5)
    --picture FILE          write the timeline as SVG, too

The gate and its parts:
  test                    the main tests; changes nothing outside the checkout and the caches
    --only STEP             one step: rust, python
    --matrix                instead: every topology on every server version, in a table
  ci                      the rest of the gate; as root, it installs Debian's tools for the tests
    --only STEP             rust, chaos, demo, python, recovery, wheel, lint, check, generics,
                            doc or oldest-rust
  stress                  repeat `test` beside two busy loops, with random stops and delays
    --rounds N              that many times (default 5)
    --seed N                the stops and delays of the first round (default: from the clock)
  check                   format, clippy, ShellCheck, docs, import direction
  servers                 fetch the test servers into target/servers/
    --more                  also Redis 7.2 and 8.8 and Valkey 9.0, which the gate does not need

Other platforms and versions:
  platforms               link for a Mac, test musl and other Pythons, lock on ARM, lint workflows
    --only STEP             workflows, mac, mac-link, other-unix, oldest-python, newest-python,
                            free-threaded, arm, musl or musl-link
  released -- PROGRAM...  run a program with the last release and with today's code
    --with PACKAGE          also install that Python package, such as redis==5.3.1; repeatable
  lowest                  an application with our lowest dependencies, and TLS with each provider
  newest                  all tests of Python, with the newest Python, libraries and Redis
  windows                 check and lint for Windows, then test under Wine against Linux servers
    --only STEP             one step: check, rust, python

Long runs:
  chaos                   holders killed at random, the history checked
    --seconds N             for that long (default 60)
    --topology NAME         sentinel, cluster or quorum: servers fail over, die and stop, too
    --threads               instead: many threads on one mutex, and no call may hang; on each
                            topology, or on the one named, which may also be `server`
    --seed N                with --threads: the faults of that run (default: random)
    --busy-host             instead: locks lost among 1 500 idle and 16 busy processes
  failovers               real failovers, compared with how other libraries lock
    --count N               that many (default 30)
    --planned               planned maintenance with the default settings instead
    --rules                 when locks must stop or pause, and when not, instead
    --shares                semaphores and read-write locks instead, with restarts and slot moves
    --seconds N             with --shares: each of the four runs takes that long (default 45)
  partitions              real network cuts, compared with a plain lock (needs root, ip and nft)
  recovery                after each fault of real servers, old clients must lock like new ones
                          (needs Linux, and root or user namespaces)
    --only REGEX            only the rows that match
    --list                  print the rows instead
    --patience S            the seconds that a client has to recover (default 10)
    --jobs N                that many rows at once (default 3)
    --json FILE             write all cells to a file, too
    --verbose               print the errors of excused cells, too
  habits                  each plausible way to write a lock is protected, or its author is told
    --only REGEX            only the cells that match
    --show                  print each program and its output, too
  alerts                  a real Prometheus scrapes real exporters, and raises the right alerts
  frameworks              real Python software on our locks, with kill -9; redis-py's own tests
    --only STEP             queues, packages, clients, transactions, neighbours, tenants, retries,
                            faults, rates or web
  simulate                every topology of fault in virtual time, every promise checked
    --seeds N               that many runs (default 1000)
    --failovers N           only runs with failovers, until there were that many
    --arrivals              the table of arrivals, with single events and with pairs
    --cell TEXT             only its cells that contain the text; a single one with a trace
    --weather NAME          only runs in that weather (crates/simulation/src/fault_mix.rs)
    --shares                every run has semaphores and read locks (default: one in three)
    --flights               every run has single flights (default: one in four)
    --timed                 every run has timed locks (default: one in four)
    --from N                the first of them (default 0)
    --seed N                replay one run, with a trace
  mutants                 mutation tests: each mutant must break a guarantee
    --from N                the first seed (default 0)
  fuzz                    the parsers, under a memory limit (needs cargo-fuzz)
    --seconds N             for that long (default 300)

Measurements and documents:
  bench                   measure, and write docs/reference/benchmarks.md
    --quick                 one round of each; the page is marked as rough
    --page                  write the page again from the last results
  scoreboard              other lock libraries when things go wrong: docs/reference/comparison.md
  pictures                draw docs/images/ with the program's own code
    --check                 only check whether they are up to date
  site                    the documents as a searchable site in target/site/

Packages and releases:
  notices                 write THIRD-PARTY-NOTICES again, after a change of dependencies
  package                 the static program, its Debian package and its image: target/package/
    --target TRIPLE         for another architecture
  wheel                   the sdist and a manylinux wheel of the last commit: target/dist/
  installs                install the last commit with pip, uvx, pipx and cargo; lock with each
    --quick                 with debug builds
  release                 build and verify all release artifacts
";

fn main() -> ExitCode {
    let mut words = std::env::args_os().skip(1);
    let mut args = Arguments::from_vec(words.by_ref().take_while(|word| word != "--").collect());
    let program: Vec<_> = words.collect();
    let command = args.subcommand().ok().flatten().unwrap_or_else(|| "help".to_owned());
    let outcome =
        parse(&command, &mut args, program).and_then(|action| match args.finish().first() {
            Some(unknown) if command != "help" => {
                Err(format!("unexpected argument `{}` (cargo xtask help)", unknown.display()))
            }
            _ => action(),
        });
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("xtask {command}: {error}");
            ExitCode::FAILURE
        }
    }
}

/// Takes the command's options from `args`. The action runs only if no argument is left over.
/// `program` has the words after `--`.
fn parse(
    command: &str,
    args: &mut Arguments,
    program: Vec<OsString>,
) -> Result<Box<dyn FnOnce() -> Result>> {
    Ok(match command {
        "released" => {
            let packages = args.values_from_str("--with").map_err(|e| format!("--with: {e}"))?;
            let trial = released::Trial { packages, words: program };
            Box::new(move || released::command(&trial))
        }
        _ if !program.is_empty() => return Err("only `released` takes a program".to_owned()),
        "demo" => {
            let options = demo_options(args)?;
            Box::new(move || demo::command(&options))
        }
        "test" if args.contains("--matrix") => Box::new(matrix::command),
        "test" | "ci" => {
            let suite = if command == "test" { test::Suite::Main } else { test::Suite::Rest };
            let only = option::<String>(args, "--only")?;
            Box::new(move || test::command(suite, only.as_deref()))
        }
        "stress" => {
            let rounds = option(args, "--rounds")?.unwrap_or(5);
            let seed = option(args, "--seed")?;
            Box::new(move || test::stress(rounds, seed))
        }
        "check" => Box::new(check::command),
        "platforms" => {
            let only = option::<String>(args, "--only")?;
            Box::new(move || platforms::command(only.as_deref()))
        }
        "lowest" => Box::new(lowest::command),
        "newest" => Box::new(newest::command),
        "windows" => {
            let only = option::<String>(args, "--only")?;
            Box::new(move || windows::command(only.as_deref()))
        }
        "pictures" => {
            let check = args.contains("--check");
            Box::new(move || pictures::command(check))
        }
        "package" => {
            let target = option(args, "--target")?;
            Box::new(|| package::command(target))
        }
        "notices" => Box::new(notices::command),
        "wheel" => Box::new(release::wheel),
        "installs" if args.contains("--quick") => Box::new(|| installs::command("dev")),
        "installs" => Box::new(|| installs::command("release")),
        "release" => Box::new(release::command),
        "site" => Box::new(site::command),
        "servers" if args.contains("--more") => {
            Box::new(|| servers::command().and_then(|()| servers::more()))
        }
        "servers" => Box::new(servers::command),
        "bench" => {
            let quick = args.contains("--quick");
            let only_page = args.contains("--page");
            Box::new(move || bench::command(quick, only_page))
        }
        "chaos" if args.contains("--busy-host") => Box::new(slow::busy_host),
        "chaos" => {
            let seconds = option(args, "--seconds")?.unwrap_or(60);
            let topology = option::<String>(args, "--topology")?;
            match topology {
                _ if args.contains("--threads") => {
                    let seed = option(args, "--seed")?;
                    Box::new(move || slow::chaos_of_threads(topology.as_deref(), seconds, seed))
                }
                Some(topology) => Box::new(move || slow::chaos_at(&topology, seconds)),
                None => Box::new(move || slow::chaos(seconds)),
            }
        }
        "failovers" if args.contains("--planned") => Box::new(slow::planned_failovers),
        "failovers" if args.contains("--rules") => Box::new(slow::failover_rules),
        "failovers" if args.contains("--shares") => {
            let seconds = option(args, "--seconds")?.unwrap_or(45);
            Box::new(move || slow::share_failovers(seconds))
        }
        "failovers" => {
            let count = option(args, "--count")?.unwrap_or(30);
            Box::new(move || slow::failovers(count))
        }
        "simulate" => {
            let seed = option(args, "--seed")?;
            let seeds = option(args, "--seeds")?;
            let from = option(args, "--from")?;
            let failovers = option(args, "--failovers")?;
            let texts =
                [("weather", option(args, "--weather")?), ("cell", option(args, "--cell")?)];
            let options =
                [("seed", seed), ("seeds", seeds), ("from", from), ("failovers", failovers)];
            let kinds: Vec<_> = ["--shares", "--flights", "--timed", "--arrivals"]
                .into_iter()
                .filter(|kind| args.contains(*kind))
                .collect();
            Box::new(move || slow::simulate(&options, &texts, &kinds))
        }
        "alerts" => Box::new(slow::alerts),
        "partitions" => Box::new(slow::partitions),
        "recovery" => {
            let options = recovery_options(args)?;
            Box::new(move || recovery::command(&options))
        }
        "habits" => {
            let only = option::<String>(args, "--only")?;
            let shows_programs = args.contains("--show");
            Box::new(move || slow::habits(only.as_deref(), shows_programs))
        }
        "frameworks" => {
            let only = option::<String>(args, "--only")?;
            Box::new(move || frameworks::command(only.as_deref()))
        }
        "scoreboard" => Box::new(python::scoreboard),
        "fuzz" => {
            let seconds = option(args, "--seconds")?.unwrap_or(300);
            Box::new(move || slow::fuzz(seconds))
        }
        "mutants" => {
            let first = option(args, "--from")?.unwrap_or(0);
            Box::new(move || slow::mutants(first))
        }
        // This command is not in `USAGE`, because only the demo runs it.
        "keep-server" => match (args.free_from_str::<PathBuf>(), args.free_from_str::<PathBuf>()) {
            (Ok(binary), Ok(dir)) => Box::new(move || demo::keep(&binary, &dir)),
            _ => return Err("takes a server binary and a directory".to_owned()),
        },
        "help" => Box::new(|| {
            print!("{USAGE}");
            Ok(())
        }),
        other => return Err(format!("there is no command `{other}`\n\n{USAGE}")),
    })
}

fn option<T: FromStr<Err: std::fmt::Display>>(
    args: &mut Arguments,
    name: &'static str,
) -> Result<Option<T>> {
    args.opt_value_from_str(name).map_err(|error| format!("{name}: {error}"))
}

/// The words to pass on to the table's program, which checks their values.
fn recovery_options(args: &mut Arguments) -> Result<Vec<String>> {
    let mut words = Vec::new();
    for name in ["--only", "--patience", "--jobs", "--json"] {
        words.extend(option::<String>(args, name)?.map(|value| format!("{name}={value}")));
    }
    for flag in ["--list", "--verbose"] {
        if args.contains(flag) {
            words.push(flag.to_owned());
        }
    }
    Ok(words)
}

fn demo_options(args: &mut Arguments) -> Result<demo::Options> {
    let default = demo::Options::default();
    let topology = match (args.contains("--sentinel"), args.contains("--cluster")) {
        (false, false) => None,
        (true, false) => Some(demo::Topology::Sentinel),
        (false, true) => Some(demo::Topology::Cluster),
        (true, true) => return Err("use either --sentinel or --cluster".to_owned()),
    };
    Ok(demo::Options {
        url: option(args, "--url")?,
        topology,
        workers: option(args, "--workers")?.unwrap_or(default.workers),
        limit: option(args, "--limit")?,
        seconds: option(args, "--seconds")?.unwrap_or(default.seconds),
        picture: option(args, "--picture")?,
        worker: None,
    })
}
