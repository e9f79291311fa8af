"""Crosses the rows with the deployments."""

from __future__ import annotations

from dataclasses import dataclass

from server_settings.columns import DEPLOYMENTS, Deployment
from server_settings.rows import DEFAULTS, ROWS, Row
from support.nodes import Program


@dataclass(frozen=True)
class Cell:
    row: Row
    deployment: Deployment
    program: Program

    @property
    def name(self):
        return f"{self.row.name} | {self.deployment.name} | {self.program.name}"


def cells_of(program):
    """Leaves out a row if `program` knows none of its settings."""
    rows = [row for row in ROWS if not row.config or program.settings & row.config.keys()]
    return [
        Cell(row, deployment, program)
        for row in rows
        for deployment in DEPLOYMENTS
        if row is DEFAULTS or deployment.meets(row)
    ]
