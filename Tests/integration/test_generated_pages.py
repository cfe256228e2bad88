"""The pages that scripts/reference.py generates are current and complete."""

import json
import re

import reference
import reference_daemons
from conftest import BINARIES, REPOSITORY, free_port_base, run


def test_no_generated_page_is_stale():
    stale = [path.name for path, text in reference.pages(BINARIES, free_port_base()).items() if path.read_text() != text]
    assert not stale, "run `make golden` and review the diff"


def test_a_metric_row_has_the_labels_and_the_mark_of_its_series():
    head = "# HELP kvcontroller_x Some x_y.\n# TYPE kvcontroller_x gauge\n"
    series = 'kvcontroller_x{node="a",state="up"} 1\nkvcontroller_x{node="b",state="down"} 0\n'
    family = reference_daemons.parse(head + series)["kvcontroller_x"]
    assert reference.metric_row("kvcontroller_x", family, reference_daemons.parse(head)) == [
        "`kvcontroller_x`", "gauge", "`node`; `state`=up,down", r"**acting**: Some x\_y."]


def test_every_command_has_one_row_with_all_its_flags():
    rows = [line.split(" | ") for line in (REPOSITORY / "docs/reference/commands.md").read_text().splitlines()
            if line.startswith("| `")]
    commands = json.loads(run("kvctl", "help", "-o", "json").stdout)["commands"]
    assert len(commands) > 50
    for command in commands:
        # Only arguments may follow the name, so that `certs` does not match the row of `certs rotate`.
        found = [row for row in rows if re.search(rf"`{command['name']}(`| (?![a-z-]+[ `]))", row[0])]
        assert len(found) == 1, command["name"]
        current = [flag["name"] for flag in command["flags"]]
        assert re.findall(r"--([\w-]+)", found[0][2]) == current, command["name"]
