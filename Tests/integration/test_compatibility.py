"""Programs, settings and boards written against a release go on working: what its programs tell of
themselves, today's tell too. What kvctl answers on a cluster is compared by test_upgrade.py."""

import json
import re
import shlex

import pytest
from conftest import BINARIES, REPOSITORY, run
from harness.spellings import COMMANDS
from test_metrics import documented

DAEMONS = {"kvnode": "node-1", "kvrouter": "router", "kvcontrollerd": "controller"}
#: The changelog has an upgrade step for each of these.
REMOVED_FLAGS = {"cluster apply": {("revert", False)}}


def flags(text):
    """{flag: whether it takes a value} of a help text."""
    found = re.findall(r"^  (?:-\w, )?--([a-z0-9-]+)( [^ \n]+)?", text, re.MULTILINE)
    return {flag: bool(value) for flag, value in found}


def arguments(text):
    """How many arguments a command must have, and may. `text` is its help, whose first line names it."""
    name = text.partition(" - ")[0]
    usage = re.search(rf"^usage: {name}(.*?) \[FLAGS\]", text, re.MULTILINE)[1].split()
    return sum(not word.startswith("[") for word in usage), len(usage)


def test_commands_and_flags(latest_release):
    programs = latest_release / "programs"
    listed = run("kvctl", "help", "--all", binaries=programs).stdout
    commands = [line.split() for line in re.findall(r"^  ((?:[a-z-]+ )+)", listed.split("\n\n")[2], re.MULTILINE)]
    assert len(commands) > 50
    told = json.loads(run("kvctl", "help", "-o", "json").stdout)
    table = {command["name"]: command for command in told["commands"]}
    for command in commands:
        before = run("kvctl", *command, "--help", binaries=programs).stdout
        result = run("kvctl", *command, "--help")
        assert result.returncode == 0, f"{command}: {result.stderr}"
        today = table[" ".join(command)]
        lost = flags(before).items() - {(flag["name"], bool(flag["value"])) for flag in today["flags"] + told["flags"]}
        assert lost <= REMOVED_FLAGS.get(" ".join(command), set()), f"kvctl {' '.join(command)}: {lost}"
        least, most = arguments(before)
        assert sum(one["isRequired"] for one in today["arguments"]) <= least and most <= len(today["arguments"]), command


def test_completion_offers_what_it_offered(latest_release):
    for shell in ("bash", "zsh", "fish"):
        before = run("kvctl", "completion", shell, binaries=latest_release / "programs").stdout
        today = run("kvctl", "completion", shell).stdout
        assert set(re.findall(r"[\w-]+", before.replace("\\n", ""))) <= set(re.findall(r"[\w-]+", today)), shell
    for words in ([""], ["table", ""], ["split", "--"]):
        before = run("kvctl", "__complete", *words, binaries=latest_release / "programs").stdout.split()
        former = {name.split()[0] for name in COMMANDS} if words == [""] else set()
        assert before and set(before) - former <= set(run("kvctl", "__complete", *words).stdout.split()), words


@pytest.mark.parametrize("words", [
    (), ("nonsense",), ("table", "create"), ("status", "--nonsense"), ("status", "-o", "xml"),
    ("status",), ("status", "--controllers", "nonsense"), ("playground", "status", "--dir", "/nowhere"),
    ("playground", "down", "--dir", "/nowhere"), ("ops", "apply", "/nowhere"), ("version",)], ids=shlex.join)
def test_exit_codes(latest_release, words):
    before = run("kvctl", *words, binaries=latest_release / "programs")
    today = run("kvctl", *words)
    assert today.returncode == before.returncode, before.stderr + today.stderr


#: The changelog has an upgrade step for each of these settings.
REMOVED = {"hashes.convert", "tables.implicit"}


def marks(program, binaries):
    """(setting, mark) of each setting of a daemon; the mark "" is that of all."""
    text = run(program, "--help", binaries=binaries).stdout.partition("Settings:\n")[2]
    return {(flag, mark) for flag, told in re.findall(r"^  --([a-z-]+) .*((?:\n {6}.*)+)", text, re.MULTILINE)
            for mark in ["", *re.findall(r"\[(?:credential|reload)\]", told)]}


def checked(program, *arguments, **options):
    """The settings that a daemon takes from what it is given, and their values."""
    result = run(program, *arguments, "--check-config", **options)
    assert result.returncode == 0, result.stderr
    lines = re.findall(r"^([a-z.-]+) = (\S+)", result.stdout, re.MULTILINE)
    return {name: value for name, value in lines if value not in ("(unset)", "(secret)")}


@pytest.mark.parametrize("program", DAEMONS)
def test_settings(released, program):
    """In the file that came with the package, on the command line, and in the environment."""
    before = marks(program, released / "programs")
    assert len(before) > 10
    assert {flag for flag, _ in before - marks(program, BINARIES)} <= {name.replace(".", "-") for name in REMOVED}
    file = released / f"etc/rangekeeper/{DAEMONS[program]}.ini"
    values = checked(program, "--config", file, binaries=released / "programs")
    values = {name: value for name, value in values.items() if name not in REMOVED}
    written = {name for name in values if f"{name.rpartition('.')[2]} = {values[name]}" in file.read_text()}
    assert len(written) > 3
    now = checked(program, "--config", file)
    assert {name: now.get(name) for name in written} == {name: values[name] for name in written}
    flags = [f"--{name.replace('.', '-')}={value}" for name, value in values.items()]
    assert values.items() <= checked(program, *flags).items()
    variables = {re.sub("[.-]", "_", f"{program}_{name}").upper(): value for name, value in values.items()}
    assert values.items() <= checked(program, env=variables).items()


@pytest.mark.parametrize("program", DAEMONS)
def test_units_start_todays_programs(released, program):
    [unit] = (released / "lib/systemd/system").glob(f"{program}*.service")
    lines = re.findall(rf"^Exec(?:Start|Reload)=/usr/sbin/{program} (.*)$", unit.read_text(), re.MULTILINE)
    assert len(lines) == 2
    for line in lines:
        line = line.replace("%i", DAEMONS[program]).replace("/etc", str(released / "etc"))
        started = run(program, *line.split(), "--check-config")
        assert started.returncode == 0, started.stderr


def metrics(directory):
    """(family, type, label, value) of everything that docs/reference/metrics.md of a version lists; tests hold its daemons
    to that."""
    return {(name, kind, label, text)
            for families in documented(directory).values()
            for name, (kind, labels, _) in families.items()
            for label, texts in [("", None), *labels.items()] for text in texts or [None]}


def test_metrics(released):
    before, today = metrics(released / "usr/share/rangekeeper"), metrics(REPOSITORY)
    assert len(before) > 200 and before <= today, sorted(before - today, key=str)
