//! Hints for a command line that was written for flock, `consul lock` or `etcdctl lock`.

use crate::args::command_line;
use clap::error::ErrorKind;

pub(crate) const URL: &str =
    "to name a server, use --url redis://HOST:PORT, or set REDISMUTEX_URL if it has a password";
const HOLD: &str = "to lock the rest of a script, write: eval \"$(redismutex hold KEY)\" || exit";

/// The words of other tools, and what to write here. An option matches with one hyphen or two.
const HINTS: &[(&[&str], &str)] = &[
    (&["lock", "acquire"], "use `redismutex run KEY -- CMD`, or `hold` in a script"),
    (&["unlock", "-unlock", "-u"], "use `redismutex release KEY`"),
    (&["elect"], "use `redismutex lead KEY -- CMD`"),
    (&["-ttl", "-monitor-retry"], "use --expiry TIME: how long the lock lasts without a renewal"),
    (&["-timeout", "-try"], "use --wait SECS"),
    (&["-name"], "use --label TEXT"),
    (&["-verbose", "-debug"], "use --verbose"),
    (&["-shell"], "use --command STR, or -c, to run a line with the shell"),
    (&["-endpoints", "-http-addr"], "use --url redis://HOST:PORT, or set REDISMUTEX_URL"),
    (&["-user", "-password", "-token"], "use --password-file FILE, or a login in REDISMUTEX_URL"),
    (&["-cacert"], "use --ca-file FILE"),
    (&["-cert"], "use --cert-file FILE"),
    (&["-key"], "use --key-file FILE for TLS; the lock's KEY needs no option"),
    (&["-pass-stdin"], "leave it out: the command always gets standard input"),
    (&["-child-exit-code"], "leave -child-exit-code out: the exit code is always the command's"),
    (&["-no-fork", "-F"], "leave it out: redismutex has to stay, to renew the lock"),
];

/// The hint for consul's `-n N`, if `word` is a number.
pub(crate) fn limit(word: &str) -> Option<String> {
    let count: u32 = word.parse().ok()?;
    Some(format!("-n means --nonblock: for {count} holders at a time, use `run --limit {count}`"))
}

/// The hint for this process's arguments, which clap has refused with `error`.
pub(crate) fn of_error(error: &clap::Error, subcommand: Option<&str>) -> Option<String> {
    let words: Vec<String> = std::env::args_os().map(|it| it.to_string_lossy().into()).collect();
    let word = match error.kind() {
        ErrorKind::MissingRequiredArgument if error.to_string().contains("\n  <CMD>") => {
            return Some(match &words[..] {
                [.., dashes, _] if dashes == "--" => "KEY comes before `--`: is it empty?".into(),
                _ if subcommand == Some("run") => HOLD.into(),
                _ => "give both a key and a command: KEY -- CMD".into(),
            });
        }
        // clap reads `-child-exit-code` as `-c hild-exit-code`.
        ErrorKind::ArgumentConflict => words.iter().find(|word| word.starts_with("-c"))?,
        // clap names only one letter of `-name`, and finds `-h` in `-shell`. The word at fault ends
        // the shortest line that fails in the same way.
        kind @ (ErrorKind::UnknownArgument
        | ErrorKind::InvalidSubcommand
        | ErrorKind::DisplayHelp) => {
            let fails = |line: &&[String]| {
                command_line().try_get_matches_from(*line).is_err_and(|it| it.kind() == kind)
            };
            match (2..=words.len()).map(|end| &words[..end]).find(fails)? {
                [.., flag, count, key] if flag == "-n" && !key.starts_with('-') => {
                    return limit(count);
                }
                line => line.last().filter(|it| it.starts_with('-') || subcommand.is_none())?,
            }
        }
        _ => return None,
    };
    let count = word.strip_prefix("-n").and_then(|rest| limit(rest.trim_start_matches('=')));
    count.or_else(|| of_word(word).filter(|hint| applies(hint, subcommand)).map(str::to_owned))
}

fn of_word(word: &str) -> Option<&'static str> {
    let name = word.split('=').next()?;
    let name = name.strip_prefix('-').filter(|rest| rest.starts_with('-')).unwrap_or(name);
    HINTS.iter().find(|(words, _)| words.contains(&name)).map(|(_, hint)| *hint)
}

/// Whether the subcommand has the option that `hint` recommends, if it recommends one.
fn applies(hint: &str, subcommand: Option<&str>) -> bool {
    let (Some(rest), Some(name)) = (hint.strip_prefix("use --"), subcommand) else { return true };
    let is_recommended = |option: &clap::Arg| option.get_long() == rest.split(' ').next();
    command_line().find_subcommand(name).is_some_and(|it| it.get_arguments().any(is_recommended))
}
