"""The table of docs/reference/settings.md has every setting and no other, with the defaults of the code."""

from __future__ import annotations

import inspect
import re
from typing import Any

import pytest

from redismutex import Lock, RedisMutex
from support.host import ROOT

# Flags of `run` that choose the command, its keys, hooks and output, or repeat a default.
OTHER_FLAGS = [
    "--command",
    "--also",
    "--exclusive",
    "--conflict-exit-code",
    "--quiet-busy",
    "--wait-for-server",
    "--signal-command-only",
    "--quiet",
    "--verbose",
    "--json",
    "--status-fd",
    "--help",
    "--on-start",
    "--on-success",
    "--on-failure",
    "--hook-output",
]
WORDS = {"false": "off", "true": "on", "": "none", "wait for as long as it takes": "none"}


def source(*files: str) -> str:
    return "".join((ROOT / "crates" / file).read_text() for file in files)


def plain(value: Any) -> str:
    """One spelling for a default of any language. A duration becomes a number of seconds."""
    text = re.sub(r"^\w+::|\.into\(\)$|\"", "", str(value)).lower().replace("zero", "0")
    if number := re.fullmatch(r"(?:from_(secs|millis)\()?([\d.]+)(?:\)| ?s)?", text):
        return f"{float(number[2]) / (1000 if number[1] == 'millis' else 1):g}"
    return WORDS.get(text, text)


def rust_default(name: str) -> str:
    """Where the core states no default, the setting is an unset `Option`."""
    modules = ("settings", "defaults", "deployment", "time_limits")
    core = source(*(f"redismutex-core/src/{module}.rs" for module in modules))
    fields = core.split("impl Default for Settings")[1].split("\n}")[0]
    found = (
        re.search(rf"pub\S* const DEFAULT_{name.upper()}: Duration = (.*);", core)
        or re.search(rf"(?s)enum {name.title().replace('_', '')} .*?#\[default\]\s+(\w+)", core)
        or re.search(rf" {name}: (.*),", fields)
    )
    # `ShareSettings` derives its default, which means one permit and no read lock.
    return plain(found[1] if found else {"permits": 1, "shared": False}.get(name))


def rust() -> dict[str, str]:
    builder = source("redismutex/src/mutex/builder.rs").split("pub(crate) use builder_settings")[0]
    mutex = source("redismutex/src/mutex/mod.rs")
    text = re.sub(r"#\[doc\(hidden\)\].*?pub fn", "", builder + mutex, flags=re.DOTALL)
    names = re.findall(r"(\w+), with_\w+\(", text) + re.findall(r"pub fn (\w+)\(\s*mut self", text)
    names += [f"with_{name}" for name in re.findall(r"pub fn with_(\w+)\(self", text) if name not in names]
    return {name: rust_default(name.removeprefix("with_")) for name in names}


def python() -> dict[str, str]:
    """`None` leaves the default to the core."""
    defaults = {name: it.default for name, it in inspect.signature(RedisMutex).parameters.items()}
    defaults["on_pause"] = inspect.signature(Lock).parameters["on_pause"].default
    unset = (None, inspect.Parameter.empty)
    return {name: rust_default(name) if it in unset else plain(it) for name, it in defaults.items()}


def url() -> dict[str, str]:
    names = source("redismutex/src/net/url/query.rs").split("const SUPPORTED")[1].split('"')[1]
    # `encoding` is no choice: only UTF-8 is accepted.
    return {name: rust_default(name) for name in re.findall(r"\w+", names) if name != "encoding"}


def flag() -> dict[str, str]:
    _, *parts = re.split(r"(?m)^ {2,6}(?:-\w, )?(--[\w-]+)", source("redismutex-cli/tests/help/run.txt"))
    helps = {name: " ".join(text.split()) for name, text in zip(parts[::2], parts[1::2])}
    found = {}
    for name in helps.keys() - OTHER_FLAGS:
        default = re.search(r"\[default: (.*?)\]", helps[name])
        found[name] = plain(default[1] if default else None if helps[name].startswith("<") else False)
    # The help states no value for these. The row of `--nonblock` describes its opposite.
    return {**found, "--nonblock": "on", "--min-hold": "0", "--url": "none", "--local": "none"}


@pytest.mark.parametrize(("column", "code"), list(enumerate([rust, python, url, flag], start=3)))
def test_column_matches_the_code(column: int, code: Any) -> None:
    lines = (ROOT / "docs/reference/settings.md").read_text().splitlines()
    rows = [line.split("|") for line in lines if line.startswith("| ")][1:]
    documented = {
        name: plain(own_default or row[2].strip())
        for row in rows
        for name, own_default in re.findall(r"`(.*?)`(?: \((.*?)\))?", row[column])
    }
    assert documented == code()
