"""The habits of shell scripts."""

from __future__ import annotations

from habits.cell import NOT_ASKED, SCOPE_ENDS, Cell, Launcher

DAEMON = "looks like a script that is meant to start a daemon"
TAKE = 'eval "$(redismutex hold $KEY)"'
# `hold` keeps a lock for 5 s even if no shell evaluates its output, so the rival comes after that.
LATE_WORK = "./work 7"


def _cell(habit: str, script: str, remedy: str | None = None, limit: str | None = None) -> Cell:
    return Cell(f"shell: {habit}", script, remedy, limit, launcher=Launcher.BASH)


def of_wrapper(name: str, words: str) -> list[Cell]:
    """The cells of a command that runs a job under its lock."""
    wrapper = f"redismutex {words} $KEY"
    return [
        _cell(name, f"{wrapper} -- ./work"),
        _cell(f"{name} a && b", f"{wrapper} true && ./work", "-c", NOT_ASKED),
        _cell(f"{name} a | b", f"{wrapper} echo | ./work", "-c", NOT_ASKED),
        _cell(f"{name} 'a && b'", f"{wrapper} 'true && ./work'", "-c"),
        _cell(f"{name} -c 'a && b'", f"{wrapper} -c 'true && ./work'"),
        _cell(f"{name} -c 'job &'", f"{wrapper} -c './work &' && wait_for_work", "wait|background", DAEMON),
        _cell(f"{name} without a command", f"{wrapper} && ./work", "COMMAND|command"),
    ]


HOLD = [
    _cell("hold", f"{TAKE} || exit; {LATE_WORK}"),
    _cell("hold without eval", f"redismutex hold $KEY || exit; {LATE_WORK}", "eval"),
    _cell("hold, output discarded", f"if redismutex hold -n $KEY >/dev/null; then {LATE_WORK}; fi", "eval"),
    _cell("hold, output only stored", f"lock=$(redismutex hold $KEY) || exit; {LATE_WORK}", "eval"),
    _cell("hold, output run without eval", f"$(redismutex hold $KEY); {LATE_WORK}", "eval"),
    _cell("hold without quotes", f"eval $(redismutex hold $KEY) || exit; {LATE_WORK}", "eval"),
    _cell("hold, sourced", f"source <(redismutex hold $KEY); {LATE_WORK}", "eval"),
    _cell("hold piped to sh", f"redismutex hold $KEY | sh; {LATE_WORK}", "eval", SCOPE_ENDS),
    _cell("hold in a function", f"take() {{ {TAKE}; }}; take; {LATE_WORK}", "eval"),
    _cell("hold in a subshell", f"({TAKE}); {LATE_WORK}", "subshell", SCOPE_ENDS),
    _cell("hold in a piped function", f"take() {{ {TAKE}; }}; take | cat; {LATE_WORK}", "subshell", SCOPE_ENDS),
    _cell("hold in a helper script", f"bash -c '{TAKE}'; {LATE_WORK}", "--pid", SCOPE_ENDS),
]
RELEASE = [
    _cell("release after the work", f"{TAKE} || exit; ./work; redismutex release $KEY"),
    _cell("release in a trap", f"{TAKE} || exit; trap 'redismutex release $KEY' EXIT; ./work"),
]
WAIT = [_cell("wait && job", "redismutex wait $KEY && ./work", "run", NOT_ASKED)]
