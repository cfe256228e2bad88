"""`make benchmarks` finds its tables in the output of the measuring programs, and on the page."""

import importlib.util
import re

import pytest
from conftest import REPOSITORY

pytestmark = pytest.mark.docs

_spec = importlib.util.spec_from_file_location("benchmarks", REPOSITORY / "scripts/benchmarks.py")
benchmarks = importlib.util.module_from_spec(_spec)
_spec.loader.exec_module(benchmarks)

OUTPUT = """a first line
| name | other |
|------|-------|
| x    | y     |

| name | rate  | p99 |
|------|-------|-----|
| put  | 1,000 | 2.5 |
| get  | 9,000 |     |
"""


def test_the_page_has_exactly_the_measured_tables():
    page = benchmarks.PAGE.read_text()
    heads = re.findall(r"^(?:<!-- (\w+) -->\n\n)?\| (.*) \|\n\|---", page, re.MULTILINE)
    assert heads == [(name, " | ".join(table.columns.values())) for name, table in benchmarks.TABLES.items()]


def test_columns_are_selected_and_renamed():
    assert benchmarks.select(OUTPUT, {"p99": "p99 ms", "name": "request"}) == (
        "| p99 ms | request |\n|---|---|\n| 2.5 | put |\n|  | get |\n")


@pytest.mark.parametrize("output", [OUTPUT, "| seconds |\n|---|\n", ""])
def test_a_missing_or_empty_table_is_an_error(output):
    with pytest.raises(benchmarks.MissingTable, match="seconds"):
        benchmarks.select(output, {"seconds": "seconds"})


def test_only_the_named_table_is_replaced():
    page = "<!-- a -->\n\n| old |\n|---|\n| 1 |\n\nText.\n\n<!-- b -->\n\n| old |\n|---|\n| 2 |\n"
    assert benchmarks.replace(page, "a", "| new |\n") == "<!-- a -->\n\n| new |\n" + page[page.index("\nText."):]
    with pytest.raises(benchmarks.MissingTable):
        benchmarks.replace(page, "c", "| new |\n")
