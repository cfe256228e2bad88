"""A session of an operator, drawn from kvctl's own table of commands (`kvctl help -o json`): every command with every flag, made of its
examples, of what the cluster has, and of wrong words. What a small model knows is compared: records and settings. Of all else, whatever
it is: it ends in time with a documented code, says why it failed, prints JSON where that is asked for, and no daemon ends unless told to.

RANGEKEEPER_SEED (1) draws another session.
"""

import itertools
import json
import os
import random
import re
import shlex
import signal
import subprocess

import pytest
from conftest import BINARIES, Cluster, is_alive
from drawn_commands import accepted_limits

SEED = int(os.environ.get("RANGEKEEPER_SEED", "1"))
#: Of the manual; 130 for what is ended by Ctrl-C.
CODES = {0, 1, 2, 3, 4, 5, 6, 7, 78, 130}
USAGE, REFUSED = 2, 7
WRONG = ["", "-1", "0", "99999999999999999999", "ä", "a b", "\\", "x" * 200, "1e3", "١",
         *(str(most + 1) for most in accepted_limits().values())]
#: They print what belongs in a file, whatever is asked for.
NO_JSON = {"completion", "data-backup key", "debug page", "export"}
#: Whoever runs them waits no longer.
PATIENCE = 3


class Table:
    """The commands of kvctl, each with its examples as words, and what stands for the values of flags."""

    def __init__(self, told, shown, directory, controller, node):
        self.commands = told["commands"]
        self.global_flags = told["flags"]
        self.directory, self.controller, self.node = directory, controller, node
        #: Files that examples write, which others read.
        self.written = {}
        self.lines = {command["name"]: [] for command in self.commands}
        #: By what they are called.
        self.values = {called: [value] for called, value in shown.items()}
        for command in self.commands:
            for example in command["examples"]:
                # Of a pipe the last part is the command's own.
                line, *file = re.split(r" [<>] ", example.split("| kvctl ")[-1])
                self.learn(command, shlex.split(line)[len(command["name"].split()):])
                if " > " in example and re.fullmatch(r"[\w.]+", file[0]):
                    self.written[file[0]] = [*command["name"].split(), *self.lines[command["name"]][-1], "-o", "json"]

    def learn(self, command, words):
        line, rest = [], iter(words)
        for word in rest:
            name, has_value, value = word.partition("=") if word.startswith("-") else (word, "", "")
            flag = next((one for one in [*command["flags"], *self.global_flags] if name in ("--" + one["name"], f"-{one['short']}")), None)
            if flag is None:
                line.append(self.harmless(word))
                continue
            value = self.harmless(value if has_value else next(rest)) if flag["value"] else None
            if flag in command["flags"]:
                line += [name] + [value] * (value is not None)
                self.values.setdefault(flag["value"], []).append(value)
        self.lines[command["name"]].append(line)

    def harmless(self, value):
        """Names nothing outside the test's own directory and cluster."""
        if value.startswith("http"):
            return "http://127.0.0.1:1"
        value = re.sub(r"\w+://[^ ,]*|(?<!\w)[/~][\w./-]+",
                       lambda path: str(self.directory / ("backup" if "backup" in path[0] else "drawn")), value)
        return re.sub(r"[\w.-]+:(\d{4,5})\b", lambda address: self.node if address[1] == "7400" else self.controller, value)


class Operator:
    def __init__(self, cluster, directory, source):
        self.cluster, self.source, self.directory = cluster, source, directory
        # What no example can know.
        shown = {"ID": str(cluster.json("status")["cluster"]), "NUMBER:SEAL": cluster.json("audit", "verify")["head"],
                 "SEQUENCER": cluster.json("get", "stocks", "A")["sequencer"], "HEX": "0" * 64}
        self.table = Table(cluster.json("help"), shown, directory, *(cluster.daemons[name]["rpc"] for name in ("controller-1", "node-1")))
        self.environment = os.environ | {"HOME": str(directory)}
        self.live = {}
        self.story = []
        (directory / "drawn").write_text("a good long password\n")
        (directory / "stocks.csv").write_text("key,value\nB,2\n")
        for file, words in self.table.written.items():
            (directory / file).write_text(self.run(*words)[1])

    def run(self, *words):
        """Exit code and output of a command; one that waits is ended by Ctrl-C."""
        line = [BINARIES / "kvctl", *words, "--dir", self.cluster.directory]
        with subprocess.Popen(line, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True,
                              cwd=self.directory, env=self.environment) as process:
            try:
                output, errors = process.communicate(timeout=PATIENCE)
            except subprocess.TimeoutExpired:
                process.send_signal(signal.SIGINT)
                output, errors = process.communicate(timeout=PATIENCE)
        # As a shell counts one that left Ctrl-C to the system.
        code = 130 if process.returncode == -signal.SIGINT else process.returncode
        self.story.append(f"{code}: kvctl {shlex.join(words)} {errors[:300]!r}")
        return code, output, errors

    def offered(self, command, place):
        """What completion offers for an argument."""
        kind = command["arguments"][place]["kind"]
        if kind not in self.live:
            line = [BINARIES / "kvctl", "__complete", *command["name"].split(), "--dir", self.cluster.directory, *["x"] * place, ""]
            self.live[kind] = subprocess.run(line, capture_output=True, text=True, check=True).stdout.splitlines()
        return self.live[kind]

    def draw(self, command, wanted):
        """An example of the command, with that flag, and with what there is in the cluster."""
        words = [*self.source.choice(self.table.lines[command["name"]])]
        if wanted and self.source.random() < 0.5:
            # Not every flag goes with those of the example.
            words = [*itertools.takewhile(lambda word: not word.startswith("--"), words)]
        for place, argument in enumerate(command["arguments"]):
            is_there = place < len(words) and not words[place].startswith("-")
            if is_there and argument["kind"] != "text" and self.source.random() < 0.7:
                words[place] = self.source.choice(self.offered(command, place) or [words[place]])
        if wanted and "--" + wanted["name"] not in words:
            words.append("--" + wanted["name"])
            if wanted["value"]:
                assert wanted["choices"] or wanted["value"] in self.table.values, f"no example shows a {wanted['value']}: {command['name']}"
                words.append(self.source.choice(wanted["choices"] or self.table.values[wanted["value"]]))
        if words and self.source.random() < 0.1:
            words[self.source.randrange(len(words))] = self.source.choice(WRONG)
        if self.source.random() < 0.3:
            words += ["-o", "json"]
        return [*command["name"].split(), *words]


class Judge:
    """What should be so by what the commands answered."""

    def __init__(self, operator):
        self.operator = operator
        self.pids = {name: operator.cluster.pid(name) for name in operator.cluster.daemons}
        self.records = {"stocks": {"A": "1"}, "users": {"A": "1"}, "logs": {"A": "1"}}
        self.settings = {}

    def judge(self, command, words, code, output, errors):
        name, story = command["name"], self.operator.story[-1]
        assert code in CODES, story
        assert code in (0, 130) or output or len(errors) > 15, f"no reason: {story}"
        if "json" in words and output and name not in NO_JSON:
            try:
                json.loads(output)
            except ValueError as error:
                pytest.fail(f"no JSON: {error}: {output[:300]}\n{story}")
        if code == 0:
            self.follow(name, words[len(name.split()):])
        dead = [daemon for daemon, pid in self.pids.items() if not is_alive(pid)]
        assert not dead, f"{dead} ended: {story}"

    def follow(self, name, words):
        match name, words:
            case "put", [table, key, value, *_]:
                self.records.setdefault(table, {})[key] = value
            case "del", [table, key, *_]:
                self.records.get(table, {}).pop(key, None)
            case "table drop", [table, *_]:
                self.records.pop(table, None)
            case "config set", [setting, value, *_]:
                self.settings[setting] = value

    def end(self):
        """Whatever else was done: nothing is lost."""
        settings = {one["name"]: one for one in self.operator.cluster.json("config", "list")["settings"]}
        for name, value in self.settings.items():
            assert settings[name]["isDefault" if value == "default" else "value"] in (value, True), settings[name]
        for table, records in self.records.items():
            listed = self.operator.cluster.json("list", table, "--all")["records"]
            assert records.items() <= {one["key"]: one["value"] for one in listed}.items(), table


@pytest.fixture
def cluster(tmp_path):
    """With backups, so that their commands have something to do."""
    cluster = Cluster(tmp_path / "cluster", "--backup-to", tmp_path / "backup", "--data-backup-to", tmp_path / "data-backup")
    try:
        cluster.up()
        cluster.wait_until_risen()
        for table in ("stocks", "users", "logs"):
            assert cluster.kvctl("put", table, "A", "1").returncode == 0
        yield cluster
    finally:
        cluster.kvctl("playground", "down")


def test_every_command_and_flag_ends_as_documented(cluster, tmp_path):
    source = random.Random(SEED)
    operator = Operator(cluster, tmp_path, source)
    judge = Judge(operator)
    never = []
    # Those that end daemons have tests of their own.
    for command in operator.table.commands:
        if command["name"].startswith("playground"):
            continue
        missing = {None, *(flag["name"] for flag in command["flags"])}
        for _ in range(10 * len(missing)):
            wanted = next((flag for flag in command["flags"] if flag["name"] in missing), None)
            words = operator.draw(command, wanted)
            code, output, errors = operator.run(*words)
            judge.judge(command, words, code, output, errors)
            if code != USAGE:
                missing -= {None, *(word[2:] for word in words if word.startswith("--"))}
            if not missing:
                break
        never += [(command["name"], flag) for flag in missing]
    judge.end()
    assert not never, "\n".join([f"never taken, seed {SEED}: {never}", *operator.story])
