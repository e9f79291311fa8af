"""Each set of failover settings that a reader may copy is one that production.md recommends."""

from __future__ import annotations

import re
from pathlib import Path
from typing import NamedTuple

from support.host import ROOT

PRODUCTION = ROOT / "docs/operations/production.md"
FILES = [
    ROOT / "README.md",
    ROOT / "python/README.md",
    *ROOT.glob("crates/*/README.md"),
    *ROOT.glob("docs/**/*.md"),
    *(path for path in ROOT.glob("deploy/**/*") if path.is_file()),
]
# A parameter of a URL, a keyword argument, or an item of a dictionary.
SETTING = r'"?\b(expiry|longest_lease|after_restart|after_failover|acknowledged_by)(?:=|": )"?(?!None)(\w+)"?'
SETTINGS = re.compile(rf"(?:(?P<scheme>redis[a-z+]*)://\S*?\?)?(?P<settings>{SETTING}(?:(?:&|,\s+){SETTING})*)")


class Advice(NamedTuple):
    place: str
    topology: str
    """What the scheme has after its plus sign. It is empty for one address, and for keywords."""
    settings: dict[str, str]

    def follows(self, model: Advice) -> bool:
        # `Lock` has its `timeout` in place of `expiry`.
        settings = {"expiry": model.settings["expiry"], **self.settings}
        return self.topology == model.topology and settings == model.settings


def advice_in(path: Path, section: str | None = None) -> list[Advice]:
    """The settings of a file, or of one of its main sections."""
    text = path.read_text()
    start, end = re.search(rf"(?ms)^## {section}$.*?(?=^## |\Z)", text).span() if section else (0, len(text))
    found = []
    for match in SETTINGS.finditer(text, start, end):
        settings = dict(re.findall(SETTING, match["settings"]))
        is_mention = len(settings) == 1 and text[match.start() - 1] == "`" and not match["scheme"]
        if "longest_lease" in settings and not is_mention:
            line = text.count("\n", 0, match.start()) + 1
            topology = (match["scheme"] or "").partition("+")[2]
            found.append(Advice(f"{path.relative_to(ROOT)}:{line}", topology, settings))
    return found


def test_settings_are_those_of_the_page_on_production() -> None:
    models = advice_in(PRODUCTION, "Settings to copy")
    assert {model.topology for model in models} == {"", "sentinel", "cluster"}
    assert all({"after_restart", "acknowledged_by"} & model.settings.keys() for model in models)
    of_services = advice_in(PRODUCTION, "Managed services")
    found = [advice for path in FILES for advice in advice_in(path) if advice not in of_services]
    assert [advice for advice in found if not any(map(advice.follows, models))] == []


def test_settings_of_managed_services_differ_only_in_their_lease() -> None:
    """A provider's failover takes longer than one that the reader has tuned."""
    models = advice_in(PRODUCTION, "Settings to copy")
    found = advice_in(PRODUCTION, "Managed services")
    assert found
    for advice in found:
        lease = advice.settings["longest_lease"]
        assert advice.settings.get("expiry", lease) == lease, advice
        shortened = advice._replace(settings={**advice.settings, "expiry": "15", "longest_lease": "15"})
        assert any(map(shortened.follows, models)), advice
