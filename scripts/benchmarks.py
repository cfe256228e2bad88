#!/usr/bin/env python3
"""Measures every table of docs/benchmarks.md, and rewrites the tables in place.

    make benchmarks
    make benchmarks ARGS="failures balancing"

Each table comes from one measuring program, whose whole output is kept in .build/benchmarks. A table whose program
fails keeps its old figures, and the exit code is then 1.
"""

import argparse
import os
import re
import subprocess
import sys
import time
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

REPOSITORY = Path(__file__).resolve().parents[1]
PAGE = REPOSITORY / "docs/benchmarks.md"
OUTPUTS = REPOSITORY / ".build/benchmarks"
BINARIES = REPOSITORY / ".build/release"


class Table(NamedTuple):
    #: The Python interpreter's arguments.
    command: str
    #: The page's headings, by the headings in the program's output.
    columns: dict[str, str]


def same(*headings: str) -> dict[str, str]:
    return {heading: heading for heading in headings}


#: By the name in the comment that precedes the table on the page.
TABLES = {
    "requests": Table(
        "scripts/bench.py --seconds 2 --shapes 1x1,64x1 --redis-benchmark 0",
        same("requests", "server") | {"in a second": "requests/s"} | same("p50 ms", "p99 ms")
        | {"rate of Rangekeeper to it": "Rangekeeper's relative rate"}),
    "overhead": Table(
        "scripts/bench.py --servers rangekeeper,rangekeeper-open,rangekeeper-secure,rangekeeper-backup "
        "--shapes 64x1 --seconds 1 --rounds 12",
        same("requests") | {"against Rangekeeper": "configuration", "rate": "relative rate", "p99": "relative p99"}),
    "levels": Table(
        "-m measure_levels", same("table and level", "write p50 ms", "write p99 ms", "read p50 ms", "read p99 ms")),
    "collections": Table("-m measure_collections --sizes 100000", same("command", "requests/s", "relative to SET")),
    "moves": Table(
        "-m movement.compare --rows handover replace split restore",
        same("operation", "value bytes", "MB", "seconds") | {"ratio to the peer": "ratio to Valkey's time"}),
    "interrupted": Table(
        "-m movement.scale --megabytes 2000",
        same("operation", "MB", "seconds", "MB copied again", "peak MB of a node")),
    "failures": Table("-m measure_failures", same("failure", "measured until", "trials", "median s", "longest s")),
    "balancing": Table(
        # The page must show a run that misses a target, too.
        "-m measure_balance --any",
        same("phase") | {"busiest / mean at first": "busiest node ÷ mean, at first",
                         "in the last 10 s": "after 50 s", "relief, s": "relief after s"}),
}


class MissingTable(Exception):
    """The output of a program, or the page, lacks a table."""


def select(output: str, columns: dict[str, str]) -> str:
    """Returns those columns of the first Markdown table in `output` that has them all."""
    for text in re.findall(r"(?:^\|.*\n)+", output, re.MULTILINE):
        head, *rows = ([cell.strip() for cell in line.strip("|").split("|")] for line in text.splitlines())
        if rows[1:] and set(columns) <= set(head):
            body = [[row[head.index(heading)] for heading in columns] for row in rows[1:]]
            lines = [f"| {' | '.join(cells)} |\n" for cells in (list(columns.values()), *body)]
            return lines[0] + "|---" * len(columns) + "|\n" + "".join(lines[1:])
    raise MissingTable(f"the output has no table with the columns {', '.join(columns)}")


def replace(page: str, name: str, table: str) -> str:
    """Returns the page with `table` in place of the one after the comment `name`."""
    found = re.search(rf"^<!-- {name} -->\n\n((?:\|.*\n)+)", page, re.MULTILINE)
    if not found:
        raise MissingTable(f"the page has no table after <!-- {name} -->")
    return page[:found.start(1)] + table + page[found.end(1):]


def measure(name: str) -> str:
    environment = os.environ | {"RANGEKEEPER_BIN": str(BINARIES), "PYTHONPATH": "Tests/integration:scripts"}
    output = OUTPUTS / f"{name}.txt"
    with output.open("w") as file:
        subprocess.run([sys.executable, *TABLES[name].command.split()], cwd=REPOSITORY, env=environment,
                       stdin=subprocess.DEVNULL, stdout=file, check=True)
    return select(output.read_text(), TABLES[name].columns)


def main(arguments: Sequence[str]) -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("names", nargs="*", metavar="TABLE", help=f"of {', '.join(TABLES)}; default: all")
    names: list[str] = parser.parse_args(arguments).names or list(TABLES)
    if unknown := [name for name in names if name not in TABLES]:
        parser.error(f"there is no table {', '.join(unknown)}")
    OUTPUTS.mkdir(parents=True, exist_ok=True)
    has_failed = False
    for name in names:
        start = time.monotonic()
        try:
            table = measure(name)
            PAGE.write_text(replace(PAGE.read_text(), name, table))
        except (subprocess.CalledProcessError, MissingTable) as error:
            print(f"benchmarks: {name} is unchanged: {error}; see {OUTPUTS / name}.txt", file=sys.stderr, flush=True)
            has_failed = True
        else:
            print(f"\n{name}, measured in {time.monotonic() - start:.0f} s:\n{table}", flush=True)
    return int(has_failed)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
