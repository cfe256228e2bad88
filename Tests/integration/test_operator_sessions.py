"""A session of an operator, drawn from kvctl's own table of commands (`kvctl help -o json`): every command with every flag, made of its
examples, of what the cluster has, and of wrong words. What a small model knows is compared: records and settings. Of all else, whatever
it is: it ends in time with a documented code, says why it failed, prints JSON where that is asked for, and no daemon ends unless told to.
The long sessions take each number in any value to its extremes, and give commands input and output that fail.

RANGEKEEPER_SEED (1) draws another session.
"""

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
NO_JSON = {"backup key", "completion", "debug page", "table export", "keys export"}
OVER_SSH = {f"cluster {verb}" for verb in (
    "init", "check", "apply", "upgrade", "restart", "reboot", "rollback", "stop", "start", "destroy")}
#: With these flags, `cluster status` works over SSH too.
STATUS_OVER_SSH = {"host", "ssh-config", "ssh-timeout", "sudo-password-file", "parallel"}
#: Whoever runs them waits no longer.
PATIENCE = 3
#: The most that integers hold, widest first.
TOPS = [2**bits - 1 for bits in (64, 63, 32, 31, 16, 8)]
#: What the file `drawn` holds.
INPUT = "a good long password\n"
#: As a shell writes them.
BAD_INPUTS = ["< .", "<&-", "0> /dev/null"]
BAD_OUTPUTS = ["> /dev/full", ">&-", "1< /dev/null"]


class Table:
    """The commands of kvctl, each with its examples as words, and what stands for the values of flags."""

    def __init__(self, told, shown, directory, controller, node, page):
        self.commands = told["commands"]
        self.global_flags = told["flags"]
        self.directory, self.controller, self.node, self.page = directory, controller, node, page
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
        # Those that end daemons have tests of their own.
        self.commands = [command for command in self.commands if not command["name"].startswith("playground")]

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
            return f"http://{self.page}"
        if value.startswith(("redis://", "rediss://")):
            return f"{value.partition(':')[0]}://{self.page}"
        value = re.sub(r"\w+://[^ ,]*|(?<!\w)[/~][\w./-]+",
                       lambda path: str(self.directory / ("backup" if "backup" in path[0] else "drawn")), value)
        return re.sub(r"[\w.-]+:(\d{4,5})\b", lambda address: self.node if address[1] == "7400" else self.controller, value)


class Operator:
    def __init__(self, cluster, directory, source):
        self.cluster, self.source, self.directory = cluster, source, directory
        # What no example can know.
        shown = {"ID": str(cluster.json("status")["cluster"]), "NUMBER:SEAL": cluster.json("audit", "verify")["head"],
                 "SEQUENCER": cluster.json("record", "get", "stocks", "A")["sequencer"], "HEX": "0" * 64, "HOST": "db1", "VERSION": "0.5.0"}
        self.table = Table(cluster.json("help"), shown, directory, *(cluster.daemons[name]["rpc"] for name in ("controller-1", "node-1")),
                           cluster.daemons["node-1"]["admin"])
        self.environment = os.environ | cluster.environment | {"HOME": str(directory)}
        self.live = {}
        self.story = []
        (directory / "drawn").write_text(INPUT)
        (directory / "stocks.csv").write_text("key,value\nB,2\n")
        for file, words in self.table.written.items():
            (directory / file).write_text(self.run(*words)[1])

    def run(self, *words, streams=""):
        """Exit code and output of a command; one that waits is ended by Ctrl-C."""
        line = [BINARIES / "kvctl", *words, "--dir", self.cluster.directory]
        if streams:
            line = ["sh", "-c", f'exec "$@" {streams}', "sh", *line]
        with subprocess.Popen(line, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True,
                              cwd=self.directory, env=self.environment) as process:
            try:
                output, errors = process.communicate(timeout=PATIENCE)
            except subprocess.TimeoutExpired:
                process.send_signal(signal.SIGINT)
                output, errors = process.communicate(timeout=PATIENCE)
        # As a shell counts one that left Ctrl-C to the system.
        code = 130 if process.returncode == -signal.SIGINT else process.returncode
        self.story.append(f"{code}: kvctl {shlex.join(words)} {streams} {errors[:300]!r}")
        return code, output, errors

    def offered(self, command, place):
        """What completion offers for an argument."""
        kind = command["arguments"][place]["kind"]
        if kind not in self.live:
            line = [BINARIES / "kvctl", "__complete", *command["name"].split(), "--dir", self.cluster.directory, *["x"] * place, ""]
            self.live[kind] = subprocess.run(line, capture_output=True, text=True, check=True).stdout.splitlines()
        return self.live[kind]

    def draw(self, command, wanted):
        """As `example`; now and then with a wrong word, or in JSON."""
        words = self.example(command, wanted)
        if words and self.source.random() < 0.1:
            words[self.source.randrange(len(words))] = self.source.choice(WRONG)
        if self.source.random() < 0.3:
            words += ["-o", "json"]
        return [*command["name"].split(), *words]

    def example(self, command, wanted):
        """The words of an example behind the command's name, with that flag, and with what there is in the cluster."""
        words = [*self.source.choice(self.table.lines[command["name"]])]
        if wanted and self.source.random() < 0.5:
            # Not every flag goes with all those of the example, and some need its first.
            flags = [place for place, word in enumerate(words) if word.startswith("--")]
            words = words[:self.source.choice(flags[:2] or [len(words)])]
        for place, argument in enumerate(command["arguments"]):
            is_there = place < len(words) and not words[place].startswith("-")
            if is_there and argument["kind"] != "text" and self.source.random() < 0.7:
                words[place] = self.source.choice(self.offered(command, place) or [words[place]])
        if wanted and "--" + wanted["name"] not in words:
            words.append("--" + wanted["name"])
            if wanted["value"]:
                assert wanted["choices"] or wanted["value"] in self.table.values, f"no example shows a {wanted['value']}: {command['name']}"
                words.append(self.source.choice(wanted["choices"] or self.table.values[wanted["value"]]))
        return words

    def numbers(self, command):
        """For each number in a value of an example the words before it, what its word has around it, and the words behind."""
        seen = set()
        for wanted in [None, *(flag for flag in command["flags"] if flag["value"])]:
            words = [*command["name"].split(), *self.example(command, wanted)]
            for place, word in enumerate(words):
                # With another number these would name what is not the test's.
                if "127.0.0.1" in word or "/" in word:
                    continue
                for number in re.finditer(r"(?<![a-zA-Z\d])\d+(?![a-f\d]{2})", word):
                    slot = (words[place - 1] if words[place - 1].startswith("--") else place, word[:number.start()])
                    if slot not in seen:
                        seen.add(slot)
                        yield words[:place], (word[:number.start()], word[number.end():]), words[place + 1:]

    def reading(self, command):
        """Examples with `-` in each place where the help offers standard input."""
        name = command["name"].split()
        for place, argument in enumerate(command["arguments"]):
            if "-" in argument["name"].split("|"):
                yield from ([*name, *words[:place], "-", *words[place + 1:]] for words in self.table.lines[command["name"]])
        for flag in command["flags"]:
            if "-" in (flag["value"] or "").split("|"):
                words = self.example(command, flag)
                words[words.index("--" + flag["name"]) + 1] = "-"
                yield [*name, *words]


class Judge:
    """What should be so by what the commands answered."""

    def __init__(self, operator):
        self.operator = operator
        self.pids = {name: operator.cluster.pid(name) for name in operator.cluster.daemons}
        self.records = {"stocks": {"A": "1"}, "users": {"A": "1"}, "logs": {"A": "1"}}
        self.settings = {}
        #: What standard input holds.
        self.input = ""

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
            case "record put", [table, key, value, *_]:
                self.records.setdefault(table, {})[key] = self.input if value == "-" else value
            case "record delete", [table, key, *_]:
                self.records.get(table, {}).pop(key, None)
            case "table drop", [table, *_]:
                self.records.pop(table, None)
            case "config set", [setting, value, *_]:
                self.settings[setting] = value

    def attempt(self, command, words, streams=""):
        code, output, errors = self.operator.run(*words, streams=streams)
        self.judge(command, words, code, output, errors)
        return code, output

    def end(self):
        """Whatever else was done: nothing is lost."""
        settings = {one["name"]: one for one in self.operator.cluster.json("config", "list")["settings"]}
        for name, value in self.settings.items():
            assert settings[name]["isDefault" if value == "default" else "value"] in (value, True), settings[name]
        for table, records in self.records.items():
            listed = self.operator.cluster.json("record", "list", table, "--all")["records"]
            assert records.items() <= {one["key"]: one["value"] for one in listed}.items(), table


@pytest.fixture
def cluster(tmp_path):
    """With backups, so that their commands have something to do. At every other seed its routers want a password."""
    password = dict.fromkeys(["KVROUTER_AUTH_PASSWORD", "REDISCLI_AUTH"], "open sesame") if SEED % 2 else {}
    cluster = Cluster(tmp_path / "cluster", "--backup-to", tmp_path / "backup", "--data-backup-to", tmp_path / "data-backup",
                      environment=password)
    try:
        cluster.up()
        cluster.wait_until_risen()
        for table in ("stocks", "users", "logs"):
            result = cluster.kvctl("record", "put", table, "A", "1")
            assert result.returncode == 0, result.stderr
        yield cluster
    finally:
        cluster.kvctl("playground", "down")


@pytest.mark.extended
@pytest.mark.rules
@pytest.mark.real_timers
def test_every_command_and_flag_ends_as_documented(cluster, tmp_path):
    source = random.Random(SEED)
    operator = Operator(cluster, tmp_path, source)
    judge = Judge(operator)
    never = []
    for command in operator.table.commands:
        # `--topology` needs a file with hosts, which test_cluster_hosts.py provides.
        missing = {None, *(flag["name"] for flag in command["flags"])} - {"topology"}
        for _ in range(10 * len(missing)):
            wanted = next((flag for flag in command["flags"] if flag["name"] in missing), None)
            words = operator.draw(command, wanted)
            code, _ = judge.attempt(command, words)
            if code != USAGE:
                missing -= {None, *(word[2:] for word in words if word.startswith("--"))}
            if not missing:
                break
        # These need a topology file and its hosts, which the tests of `cluster apply` provide.
        if command["name"] in ("status", "cluster status"):
            missing -= STATUS_OVER_SSH
        if command["name"] not in OVER_SSH:
            never += [(command["name"], flag) for flag in missing]
    judge.end()
    assert not never, "\n".join([f"never taken, seed {SEED}: {never}", *operator.story])


@pytest.mark.long
def test_every_number_may_be_at_its_extremes(cluster, tmp_path):
    source = random.Random(SEED)
    operator = Operator(cluster, tmp_path, source)
    judge = Judge(operator)
    for command in operator.table.commands:
        for before, (head, tail), behind in operator.numbers(command):
            # One that is taken goes furthest into the programs: so down to the first of those.
            for numbers in [0], TOPS, [source.choice([-1, *(top + step for top in TOPS for step in (-1, 1))])]:
                for number in numbers:
                    if judge.attempt(command, [*before, f"{head}{number}{tail}", *behind])[0] not in (USAGE, REFUSED):
                        break
    judge.end()


@pytest.mark.long
def test_input_and_output_may_fail(cluster, tmp_path):
    """Who is told that all went well has given the input and got the output."""
    source = random.Random(SEED)
    operator = Operator(cluster, tmp_path, source)
    judge = Judge(operator)
    judge.input = INPUT
    for command in operator.table.commands:
        name = command["name"].split()
        words = [*name, *operator.example(command, source.choice([None, *command["flags"]])), "-o", "json"]
        code, output = judge.attempt(command, words, "< drawn")
        # Twice the same, so that it is known what there is to tell, and the records are as before whatever comes of it.
        if code == 0 and output:
            assert judge.attempt(command, words, "< drawn " + source.choice(BAD_OUTPUTS))[0] != 0, operator.story[-1]
        for words in operator.reading(command):
            judge.attempt(command, words, "< drawn")
            assert judge.attempt(command, words, source.choice(BAD_INPUTS))[0] != 0, operator.story[-1]
    judge.end()
