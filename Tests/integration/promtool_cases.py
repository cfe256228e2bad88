"""Reads the shipped Prometheus files, and runs generated rule tests with promtool."""

import json
import os
import re
import subprocess

import yaml
from conftest import REPOSITORY
from harness import tuning

SHIPPED = REPOSITORY / "dashboards" / "prometheus"


def load(path):
    return yaml.load(path.read_text(), yaml.CSafeLoader)


def groups(folder):
    """The rule groups in `rules` or `alerts`."""
    return [group for path in sorted((SHIPPED / folder).glob("*.yml")) for group in load(path)["groups"]]


def parse_series(text):
    """Splits `name{label="value"}` into the name and the labels."""
    return text.partition("{")[0], dict(re.findall(r'(\w+)="([^"]*)"', text))


def format_series(name, labels):
    return name + "{" + ", ".join(f'{label}="{value}"' for label, value in labels.items()) + "}"


def run(suite, directory):
    """Runs the contents of a promtool test file, which must pass."""
    path = directory / "suite.yml"
    path.write_text(json.dumps(suite))
    # promtool opens a database for each case. These settings save it garbage collections and disk syncs.
    environment = os.environ | {"GOGC": "400", "GOMAXPROCS": "1"} | tuning.current().environment
    result = subprocess.run(
        ["promtool", "test", "rules", path], capture_output=True, text=True, env=environment, timeout=280, check=False
    )
    assert result.returncode == 0, result.stdout + result.stderr
