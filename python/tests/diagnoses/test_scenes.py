"""Checks that the scenes keep up with the requirements of `doctor`. `cargo xtask slow settings` plays them."""

import re

from diagnoses.scenes import PLACES, REQUIREMENTS, SCENES
from support.host import ROOT


def visible_requirements():
    """What each requirement needs, by its name."""
    page = (ROOT / "docs/reference/cli.md").read_text(encoding="utf-8")
    table = page.split("| requirement | meaning |\n")[1].split("\n\n")[0]
    rows = re.findall(r"^\| `(.+?)` \| (.+?) Otherwise, .+ \|$", table, re.MULTILINE)
    assert len(rows) == len(table.splitlines()) - 1
    return dict(rows)


def test_each_visible_requirement_has_a_scene():
    assert {scene.requirement for scene in REQUIREMENTS} == set(visible_requirements())


def test_requirement_of_every_server_is_broken_at_each_role_alone():
    roles = {
        "every server|every node|several replicas": {"primary", "replica"},
        "(every|each) Sentinel": {"Sentinel"},
    }
    for pattern, places in roles.items():
        names = [name for name, needed in visible_requirements().items() if re.search(pattern, needed, re.I)]
        assert names, pattern
        for name in names:
            assert places <= {scene.place for scene in REQUIREMENTS if scene.requirement == name}, name


def test_scenes_have_unique_names_and_known_places():
    assert len({scene.name for scene in SCENES}) == len(SCENES)
    assert {scene.place for scene in SCENES} == set(PLACES)
