"""The requests that kvctl sends for backups, restores and upgrades, and how it reads the responses."""

import json

import pytest
from conftest import run
from fake_controller import FakeController

PLAN = {"table": "t", "name": "old", "moment": "1-2-3", "at": 1_000, "partitioning": "RANGE", "engine": "LSM", "replicas": 3,
        "shards": 2, "bytes": 10, "seconds": None, "isLeaderless": False, "mayLack": None}
RESTORE = ("table", "restore", "t", "--at", "10m", "--as", "old")


def kvctl(answers, *words):
    with FakeController(**answers) as fake:
        return run("kvctl", *words, *fake.flags), fake.asked


def planning(**outcome):
    return {"table.restore.plan": {"job": 3, "state": "running"}, "data-backup.job": {"job": 3, **outcome}}


def test_a_restore_starts_the_plan_of_its_job():
    answers = planning(state="done", result=PLAN) | {"table.restore": {"operation": {"id": 7}}}
    result, asked = kvctl(answers, *RESTORE, "--from", "a", "-o", "json")
    assert (result.returncode, json.loads(result.stdout)) == (0, {"id": 7}), result
    assert asked == [("table.restore.plan", {"table": "t", "name": "old", "at": "ago:600000", "from": "a", "dryRun": False}),
                     ("data-backup.job", {"job": 3}), ("table.restore", {"job": 3})]


def test_json_output_keeps_nulls_and_the_fields_of_a_newer_controller():
    plan = PLAN | {"later": [1]}
    result, asked = kvctl(planning(state="done", result=plan), *RESTORE, "--dry-run", "-o", "json")
    assert json.loads(result.stdout) == plan, result
    assert asked[0][1]["dryRun"] is True and len(asked) == 2


@pytest.mark.parametrize(("code", "status"), [("tableNotFound", 7), ("unavailable", 5), ("ofALaterRelease", 1)])
def test_the_error_of_a_restore_job_determines_the_exit_code(code, status):
    result, _ = kvctl(planning(state="failed", code=code, message="the cause"), *RESTORE)
    assert result.returncode == status and "the cause" in result.stderr, result


@pytest.mark.parametrize(("command", "verb", "field"), [
    ("backup status", "backup.status", "lagSeconds"), ("backup status --scope data", "data-backup.status", "lagMillis"),
    ("upgrade status", "upgrade.status", "level")])
def test_a_malformed_status_is_not_reported_as_healthy(command, verb, field):
    result, _ = kvctl({verb: {field: "high"}}, *command.split())
    assert result.returncode == 1 and field in result.stderr, result
