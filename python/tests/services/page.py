"""Reads what docs/operations/production.md tells the user of each service, and promises."""

from __future__ import annotations

import re
from dataclasses import dataclass

from support.host import ROOT


@dataclass(frozen=True)
class Row:
    #: The parameters of the URL.
    query: str
    names_cluster: bool
    #: None if the service's default stays.
    replicas: int | None
    stops_eviction: bool
    promises_one_holder: bool
    #: The lines of `doctor` that must say `ok`.
    confirming_checks: tuple[str, ...]
    admits_ended_jobs: bool
    admits_only_locks: bool


def table(first_heading):
    page = (ROOT / "docs/operations/production.md").read_text(encoding="utf-8")
    _, text = page.split(f"\n| {first_heading} |")
    return [line.strip("| ").split(" | ") for line in text.split("\n\n")[0].splitlines()[2:]]


def parameter_sets():
    return {name: parameters.strip("`") for name, parameters in table("set")}


def rows():
    """Each row, by its first cell."""
    sets = parameter_sets()
    found = {}
    steps = ""
    for name, url, console, protection in table("service"):
        assert name not in found, name
        assert protection.startswith(("one holder", "best effort")), name
        steps = steps if console.startswith("The same") else console.lower()
        query = sets[re.match(r"\w+", url)[0]]
        if longer := re.search(r"with (\d+) for (\d+)", url):
            query = query.replace(f"={longer[2]}", f"={longer[1]}")
        found[name] = Row(
            query=query,
            names_cluster="cluster" in url,
            replicas=2 if re.search(r"\btwo\b|plan premium", steps) else None,
            stops_eviction="no eviction" in steps or "#services-that-lose-no" in steps,
            promises_one_holder=protection.startswith("one holder"),
            confirming_checks=tuple(re.findall(r"`([a-z-]+)`", protection)),
            admits_ended_jobs=re.search(r"ends? jobs", protection) is not None,
            admits_only_locks="only locks" in protection,
        )
    return found
