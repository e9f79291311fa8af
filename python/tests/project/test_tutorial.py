"""Follows docs/start/tutorial.md as its reader does: saves its files, types its commands into interactive
shells, and compares each line that they print with the page.

Only the installation is replaced. `.venv/bin/python` is this Python, and `cargo run` starts the
page's programs as crates/documents has compiled them.
"""

from __future__ import annotations

import contextlib
import os
import re
import select
import shlex
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
import redis

from support.host import ROOT, unix_only
from support.locks import queued
from support.servers import free_port, launch
from support.waiting import PATIENCE, eventually

PAGE = ROOT / "docs/start/tutorial.md"
PAGE_PORT = "6390"
RUST_PROGRAMS = ROOT / os.environ.get("CARGO_TARGET_DIR", "target") / "debug/examples/tutorial"
PROMPT = "<prompt>"
# Process ids and fences, which differ from run to run.
EXAMPLE_NUMBER = r"\d{4,}"
# Job control, and so `fg`, needs a controlling terminal.
SHELL = """
import fcntl, os, termios
fcntl.ioctl(0, termios.TIOCSCTTY)
os.execlp("bash", "bash", "--norc", "--noediting")
"""


class Terminal:
    """An interactive bash on a pseudo-terminal that does not echo."""

    def __init__(self, folder: Path, environment: dict[str, str]) -> None:
        import termios

        self.keyboard, device = os.openpty()
        modes = termios.tcgetattr(device)
        modes[3] &= ~termios.ECHO
        termios.tcsetattr(device, termios.TCSANOW, modes)
        self.shell = subprocess.Popen(
            [sys.executable, "-c", SHELL],
            stdin=device,
            stdout=device,
            stderr=device,
            cwd=folder,
            env={**environment, "PS1": f"{PROMPT}\n", "HISTFILE": "", "BASH_SILENCE_DEPRECATION_WARNING": "1"},
            start_new_session=True,
        )
        os.close(device)
        self.unread = b""

    def line(self) -> str:
        """The next line that is not empty."""
        while True:
            while b"\n" not in self.unread:
                assert select.select([self.keyboard], [], [], PATIENCE)[0], f"silence after {self.unread!r}"
                self.unread += os.read(self.keyboard, 4096)
            line, self.unread = self.unread.split(b"\n", 1)
            if line.strip():
                return line.decode().strip()

    def expect_prompt(self) -> None:
        """Fails if the last command printed more than the page shows."""
        assert self.line() == PROMPT

    def type(self, command: str) -> None:
        self.expect_prompt()
        os.write(self.keyboard, f"{command}\n".encode())

    def press_enter(self) -> None:
        os.write(self.keyboard, b"\n")

    def close(self) -> None:
        # On SIGHUP, bash hangs up its jobs, the stopped ones included.
        self.shell.send_signal(signal.SIGHUP)
        os.close(self.keyboard)
        self.shell.wait(PATIENCE)


def blocks(page: str, language: str) -> list[str]:
    return re.findall(rf"^```{language}\n(.*?)^```", page, re.MULTILINE | re.DOTALL)


def save(file: Path, text: str) -> Path:
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_text(text)
    return file


def install(language: str, folder: Path) -> None:
    if language == "Python":
        save(folder / ".venv/bin/python", f'#!/bin/sh\nexec {shlex.quote(sys.executable)} "$@"\n').chmod(0o755)
        return
    is_current = RUST_PROGRAMS.exists() and RUST_PROGRAMS.stat().st_mtime >= PAGE.stat().st_mtime
    assert is_current, "compile the page's programs: cargo build -p redismutex-documents --example tutorial"
    is_known = '[ "$*" = "run --quiet --bin $4" ] && [ -f "src/bin/$4.rs" ]'
    save(folder / "bin/cargo", f'#!/bin/sh\n{is_known} && exec {shlex.quote(str(RUST_PROGRAMS))} "$4"\n').chmod(
        0o755
    )


@contextlib.contextmanager
def server_of(page: str, port: int, folder: Path) -> Iterator[redis.Redis]:
    (command,) = (block for block in blocks(page, "sh") if block.startswith("redis-server "))
    # A reader compiles the library for minutes after starting this server.
    server = launch(*shlex.split(command)[1:], aged=True, cwd=folder)
    client = redis.Redis("127.0.0.1", port, socket_timeout=PATIENCE)

    def answers() -> bool:
        with contextlib.suppress(redis.ConnectionError):
            return bool(client.ping())
        return False

    try:
        eventually(answers)
        yield client
    finally:
        client.connection_pool.disconnect()
        server.kill()
        server.wait()


def compare(shown: str, printed: str, numbers: dict[str, str]) -> None:
    """Also notes in `numbers` which real number each example stands for."""
    pattern = re.sub(EXAMPLE_NUMBER, r"(\\d+)", re.escape(shown)).replace("…", ".*")
    match = re.fullmatch(pattern, printed)
    assert match, f"the page shows {shown!r}, but the terminal {printed!r}"
    numbers.update(zip(re.findall(EXAMPLE_NUMBER, shown), match.groups()))


def follow(session: str, terminals: dict[str, Terminal], client: redis.Redis) -> None:
    numbers: dict[str, str] = {}
    for move in session.strip().split("\n\n"):
        heading, *lines = move.splitlines()
        terminal = terminals[heading[: len("# Terminal 1")]]
        if heading.endswith(": press Enter"):
            terminal.press_enter()
        for line in lines:
            if line.startswith("$ "):
                terminal.type(re.sub(EXAMPLE_NUMBER, lambda example: numbers[example[0]], line[2:]))
            else:
                compare(line, terminal.line(), numbers)
        # A reader is slow enough for the worker to ask for the lock. After a `kill`, the lease may
        # have ended by then, so that the worker does not have to queue.
        if lines[-1] == "waiting for the lock" and "$ kill" not in move:
            eventually(lambda: queued(client, "counter:lock"))


@unix_only
@pytest.mark.timed
@pytest.mark.parametrize("language", ["Python", "Rust"])
def test_terminals_show_what_the_tutorial_shows(language: str, tmp_path: Path) -> None:
    port = free_port()
    page = re.sub(rf"\b{PAGE_PORT}\b", str(port), PAGE.read_text())
    for name, text in re.findall(r"save\sthis as `(.*?)`:\n\n```\w+\n(.*?)^```", page, re.MULTILINE | re.DOTALL):
        save(tmp_path / name, text)
    install(language, tmp_path)
    (alias,) = re.findall(rf"For {language}:\n\n```sh\n(alias .*)\n", page)
    sessions = blocks(page, "console")
    assert len(sessions) == 4
    path = f"{tmp_path / 'bin'}:{os.environ['PATH']}"
    environment = {**os.environ, "PATH": path, "LC_ALL": "C", "TUTORIAL_URL": f"redis://127.0.0.1:{port}"}

    with server_of(page, port, tmp_path) as client, contextlib.ExitStack() as stack:
        terminals = {}
        for name in ("# Terminal 1", "# Terminal 2"):
            terminals[name] = stack.enter_context(contextlib.closing(Terminal(tmp_path, environment)))
            terminals[name].type(alias)
        for session in sessions:
            follow(session, terminals, client)
        for terminal in terminals.values():
            terminal.expect_prompt()
        assert client.get("counter") == re.findall(r"^wrote (\d+)$", page, re.MULTILINE)[-1].encode()
