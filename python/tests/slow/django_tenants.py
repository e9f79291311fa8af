"""The whole table of Django's tenants. `pytest -rP` prints how many cells have each verdict."""

import pytest

from support.django_tenant_table import check_rows

PARTS = 12


@pytest.mark.parametrize("part", range(PARTS))
def test_no_cell_is_wrong(quiet_server, part):
    check_rows(quiet_server.url, first=part, step=PARTS)
