"""The recipe "A password that rotates" of docs/operations/connecting.md, as the page has it."""

import re
import subprocess
import sys
import time

import pytest

from redismutex import MutexConfigError, MutexError
from support.documents import example
from support.host import ROOT
from support.waiting import PATIENCE, eventually

PAGE = "operations/connecting.md"
KEY = "app:report"
WORK = 'print("making the report")'


def user_with(password):
    """The name and the rules of the page's user."""
    line = re.search("ACL SETUSER (app on .*)", (ROOT / "docs" / PAGE).read_text())[1]
    return line.replace("PASSWORD", password).split()


def recipe(server, file):
    text = example(PAGE, "A password that rotates")
    return text.replace("6379", str(server.port)).replace("/run/secrets/redis-password", file.as_posix())


def run(text):
    """Returns the recipe's mutex."""
    names = {}
    exec(text, names)
    return names["mutex"]


def end_of_lease(admin):
    return time.monotonic() + admin.pttl(KEY) / 1000


@pytest.fixture
def file(tmp_path):
    return tmp_path / "password"


@pytest.fixture
def locks(own_server):
    return own_server("--user", *user_with("first"))


@pytest.mark.parametrize(
    "saved",
    [b"first", b"first\n", b"first\r\n", "first\r\n".encode("utf-8-sig"), "first\r\n".encode("utf-16")],
    ids=["bare", "newline", "CRLF", "BOM", "UTF-16"],
)
def test_file_as_people_save_it(locks, file, capsys, saved):
    file.write_bytes(saved)
    run(recipe(locks, file))
    assert capsys.readouterr().out == "making the report\n"


@pytest.mark.parametrize("saved", ["first \n", "first\n  \n", "\tfirst"])
def test_white_space_around_the_password_is_trimmed(locks, file, capsys, saved):
    file.write_text(saved)
    run(recipe(locks, file))
    assert capsys.readouterr().out == "making the report\n"


def test_refused_login_points_to_the_provider(locks, file):
    file.write_text("outdated\n")
    with pytest.raises(MutexConfigError, match="that the credential provider") as refusal:
        run(recipe(locks, file))
    assert "--password-file" not in str(refusal.value)
    assert "outdated" not in str(refusal.value)


def test_missing_file_is_named(locks, file):
    with pytest.raises(MutexError, match="FileNotFoundError"):
        run(recipe(locks, file))


@pytest.mark.timed
def test_lock_has_one_holder_through_a_rotation_a_restart_and_a_kill(locks, file, request):
    file.write_text("first\n")
    text, admin = recipe(locks, file), locks.admin()
    rival = run(text)
    holder = subprocess.Popen([sys.executable, "-c", text.replace(WORK, "input()")], stdin=subprocess.PIPE)
    request.addfinalizer(holder.communicate)
    request.addfinalizer(holder.kill)
    owner = eventually(lambda: admin.get(KEY))

    # The server changes before the file, so the holder's first logins are refused.
    admin.execute_command("ACL SETUSER app resetpass >second")
    assert admin.client_kill_filter(user="app") >= 2
    eventually(lambda: any(entry["reason"] == "auth" for entry in admin.acl_log()))
    draft = file.with_suffix(".new")
    draft.write_text("second\n")
    end = end_of_lease(admin)
    draft.replace(file)
    eventually(lambda: end_of_lease(admin) > end + 1)
    assert admin.get(KEY) == owner
    assert rival.try_acquire(KEY) is None
    # A pause would fail this try.
    rival.try_acquire("app:another").release()

    locks.kill()
    locks.options = ("--user", *user_with("second"))
    locks.start()
    admin = locks.admin()
    assert eventually(lambda: admin.get(KEY)) == owner

    holder.kill()
    holder.wait()
    assert admin.get(KEY) == owner
    with rival.acquire(KEY, block_time=PATIENCE):
        assert admin.get(KEY) != owner
