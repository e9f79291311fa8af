//! Warns at the start of a job that redismutex could not stop after a loss.

use crate::args::{Command, OnLost, RunArgs};
use crate::process::{can_list_children, check_signal, has_terminal, ps};
use crate::report::refusal_target;
use crate::signals::was_ignored;
use nix::libc::SIGTERM;
use nix::unistd::geteuid;
use std::os::unix::ffi::OsStrExt as _;

/// The programs that run their command as another user.
const USER_SWITCHES: [&str; 4] = ["sudo", "su", "doas", "pkexec"];

pub(crate) fn warning(command: &Command) -> Option<String> {
    match command {
        Command::Run(args) | Command::Lead(args) => of_run(args),
        Command::Once(args) => of_run(&args.run),
        Command::Hold(args) => match args.pid {
            Some(1..) if !can_list_children() => Some(without_procfs("the steps of the script")),
            Some(pid) => of_shell(pid),
            None => was_ignored(SIGTERM).then(|| ignores_term("the script", "remove the trap")),
        },
        _ => None,
    }
}

fn of_run(args: &RunArgs) -> Option<String> {
    let line = args.shell_command.iter().chain(&args.command).find(|word| *word != "--")?;
    let mut words = line.as_bytes().split(u8::is_ascii_whitespace);
    let program = words.find(|word| !word.is_empty())?.rsplit(|byte| *byte == b'/').next()?;
    let switch = USER_SWITCHES.into_iter().find(|name| name.as_bytes() == program);
    let switch = if geteuid().is_root() { None } else { switch };
    match (args.on_lost(), switch) {
        (OnLost::Warn, _) => None,
        (_, Some(name)) => Some(format!(
            "if the lock is lost, redismutex cannot stop a job that {name} runs as another user: \
             put {name} first, as in `sudo redismutex run`"
        )),
        (OnLost::Term, None) if was_ignored(SIGTERM) => {
            Some(ignores_term("the command", "use --on-lost kill"))
        }
        // Without a terminal, the command gets a process group that can be signalled as a whole.
        _ if has_terminal() && !can_list_children() => {
            Some(without_procfs("the command's children"))
        }
        _ => None,
    }
}

fn without_procfs(processes: &str) -> String {
    format!(
        "without a /proc of this PID namespace or a working {}, redismutex cannot stop \
         {processes} if the lock is lost: mount /proc, or allow `ps` to run",
        ps::PROGRAM
    )
}

fn ignores_term(job: &str, remedy: &str) -> String {
    format!(
        "SIGTERM is ignored here, so after a loss {job} works on until it gets SIGKILL: {remedy}"
    )
}

/// The warning for a `hold` on behalf of the process `pid`.
pub(crate) fn of_shell(pid: i32) -> Option<String> {
    let refusal = (pid > 0).then(|| check_signal(pid, SIGTERM).err())??;
    Some(format!(
        "redismutex cannot stop {} if the lock is lost ({}): run `hold` as the user of that process",
        refusal_target(&refusal),
        refusal.error.desc()
    ))
}
