"""Checks that the records keep up with the page. `cargo xtask slow settings` tries the rows."""

from services import page
from services.facts import SERVICES


def test_each_row_has_a_record_and_each_record_a_row():
    assert {service.row for service in SERVICES.values()} == set(page.rows())
