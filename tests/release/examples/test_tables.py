"""Each example's fence table matches the schema that the fencing helpers require."""

from pathlib import Path

import pytest
from conftest import ROOT
from ticketing import fencing

TABLES = sorted(path for depth in ("*", "shop/*", "shop/spring/src/*/*") for path in ROOT.glob(f"examples/{depth}/tables.sql"))


@pytest.mark.parametrize("tables", TABLES, ids=lambda tables: tables.parent.name)
def test_the_fence_table(tables: Path) -> None:
    sql = tables.read_text().replace("IF NOT EXISTS ", "")
    assert any(fencing.schema(name) in sql for name in ("postgresql", "mysql")), fencing.schema("postgresql")
