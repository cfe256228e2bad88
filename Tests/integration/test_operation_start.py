"""kvctl starts an operation although a group is changing its leader, and never starts it twice."""

import pytest
from conftest import run
from fake_controller import FakeController, Refusal
from test_operation_output import operation


@pytest.mark.parametrize("command", [("replace", "node-1"), ("split", "stocks")], ids=lambda words: words[0])
@pytest.mark.parametrize("errors, requests, exit_code", [
    (["unavailable"], 2, 0),
    (["unavailable"] * 9, 3, 5),
    (["unknownOutcome"], 1, 1),
    (["refused"], 1, 7),
], ids=["election", "outage", "unknown", "refused"])
def test_only_a_request_that_started_nothing_is_repeated(command, errors, requests, exit_code):
    pending = iter(errors)

    def answer(_):
        if code := next(pending, None):
            raise Refusal("not now", code)
        return {"operation": operation()}

    with FakeController(**{command[0]: answer}) as fake:
        result = run("kvctl", *command, "--no-wait", *fake.flags)
    assert (result.returncode, fake.verbs().count(command[0])) == (exit_code, requests), result.stderr
