"""A former command or flag gets an error that names its successor, and appears nowhere."""

import re

import pytest
from conftest import REPOSITORY, run
from fake_controller import FakeController
from harness.spellings import COMMANDS, FLAGS, current_spelling

USAGE = 2
#: What users read. The changelog names former spellings on purpose.
TEXTS = ["Sources/**/*.swift", "Tests/golden/help-*.txt", "README.md", "CONTRIBUTING.md", "docs/**/*.md", "Runbooks/*.md",
         *(f"dashboards/**/*.{kind}" for kind in ("md", "js", "html", "json", "yml"))]
#: Matches the former names that cannot mean anything else, even without `kvctl` before them.
UNMISTAKABLE = re.compile(r"kvctl data-backup|`(certs authority|data-backup [a-z]+|group revive|restore-table|security open|upgrade finish)[ `]"
                          r"|--(new-seal|words|if-missing|deadline|anew|beside|end-old)(?![\w-])")


def refusal(*words):
    """The usage error of a command line, which must reach no controller."""
    with FakeController() as fake:
        result = run("kvctl", *words, *fake.flags)
    assert result.returncode == USAGE and not fake.asked, result
    return result.stderr


@pytest.mark.parametrize("former, current", COMMANDS.items())
def test_a_former_command_names_its_successor(former, current):
    assert f"kvctl {current}" in refusal(*former.split())
    assert run("kvctl", *current.split(), "--help").returncode == 0


@pytest.mark.parametrize("command", FLAGS)
def test_a_former_flag_names_its_successor(command):
    for former, current in FLAGS[command].items():
        assert f"kvctl {command} {current}" in refusal(*command.split(), former)


@pytest.mark.parametrize("line, current", [
    ("import --from redis://127.0.0.1:1", "database import"), ("restore --data", "backup restore"),
    ("join-token --end 00000000000000ff", "join-token revoke"), ("drain node-1 --end", "node drain"),
    ("cluster apply --revert", "cluster apply")])
def test_a_former_command_line_names_its_successor(line, current):
    assert f"kvctl {current}" in refusal(*line.split())


@pytest.mark.parametrize("short, full", [
    ("status", "cluster status"), ("doctor", "cluster doctor"), ("split t", "shard split t"), ("replace n", "node replace n")])
def test_a_short_form_sends_what_its_command_sends(short, full):
    def requests(line):
        with FakeController() as fake:
            run("kvctl", *line.split(), *fake.flags)
        return fake.asked

    assert requests(short) == requests(full) != []


def former_spellings(text):
    """The lines of `text` that have one."""
    # A Swift string may continue on the next line, and `Shell.kvctl` takes the name as its first argument.
    text = re.sub(r'Shell\.kvctl\(\s*"', "kvctl ", re.sub(r'"\s+\+ "', "", text))
    return [line.strip() for line in text.splitlines()
            if UNMISTAKABLE.search(line) or ("kvctl " in line and current_spelling(line) != line)]


@pytest.mark.parametrize("text", [
    "see: kvctl nodes.", '"run kvctl "\n    + "why"', 'Shell.kvctl(\n    "drain", name)', "`restore-table`", "use --beside",
    "$ kvctl join-token create --for 2h", "kvctl certs shows it", "kvctl status, then kvctl wait"])
def test_a_former_spelling_is_found(text):
    assert former_spellings(text)


def test_no_text_has_a_former_spelling():
    files = [file for pattern in TEXTS for file in REPOSITORY.glob(pattern) if not file.is_symlink() and file.name != "FormerNames.swift"]
    assert len(files) > 1_000
    assert not [f"{file.relative_to(REPOSITORY)}: {line}" for file in files for line in former_spellings(file.read_text())]


@pytest.mark.parametrize("line, verbs", [
    ("cluster why node n", ["why"]), ("backup status --scope data", ["data-backup.status"]), ("certs rotate", []),
    ("backup now --scope data", []), ("node drain n", [])])
def test_a_runbook_runs_only_commands_that_read(line, verbs):
    page = {"code": "RK020", "title": "", "urgency": "no", "verdict": "", "cases": [], "omitted": 0, "names": {},
            "blocks": [{"kind": "command", "text": f"kvctl {line}", "words": line.split()}]}
    with FakeController(runbook=page) as fake:
        run("kvctl", "debug", "runbook", "RK020", *fake.flags)
    assert fake.verbs() == ["runbook", *verbs]
