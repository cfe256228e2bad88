"""The daemons accept the aliases of their settings, and report them under the released names."""

import pytest
from conftest import run


@pytest.mark.parametrize(("program", "name", "alias"), [
    ("kvrouter", "request.deadline", "request.timeout"),
    ("kvnode", "security.authorities", "security.ca"),
    ("kvcontrollerd", "security.seal", "security.root-secret"),
    ("kvcontrollerd", "ill.after", "degraded.after")])
def test_alias_names_the_released_setting(program, name, alias):
    assert f"[alias: {alias}]" in run(program, "--help").stdout
    flag = "--" + alias.replace(".", "-")
    assert f'{flag}: {name} = "": ' in run(program, f"{flag}=", "--check-config").stderr
