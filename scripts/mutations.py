#!/usr/bin/env python3
"""Reintroduces known bugs, one at a time, and reports which of them the randomized tests find.

    scripts/mutations.py [--only NAME ...] [--seconds 300] [--jobs 3] [--cluster] [--check] [--list]

Tests/mutations defines each fault as source replacements. All are built into one copy in .build/mutations, where an
environment variable enables one. A fault in units or packages gets its own copy.

Every simulator searches for a fault for up to --seconds of CPU time. `kvsim cluster` runs the production daemons, so
that includes faults in their shells. A fault that needs a real process, disk or tool names a randomized test instead,
which starts seeds for that long. No search is aimed at its fault, and without a fault it must find nothing. Faults in
size limits or rare schedules that a search takes too long to reach name a Swift suite that tests them directly.

Exit status: 0 if 95 % are found; 1 if fewer are, or a search fails without a fault; 2 if a fault does not match the
sources.
"""

import argparse
import contextlib
import functools
import itertools
import os
import re
import resource
import shutil
import signal
import subprocess
import sys
import tempfile
import time
import zlib
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field, replace
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
COPY = ROOT / ".build" / "mutations"
PROGRAMS = COPY / ".build" / "release"
#: Debug information would only lengthen the build.
SWIFT_FLAGS = ["-c", "release", "-debug-info-format", "none", "--package-path", str(COPY)]
SWITCH = "RANGEKEEPER_FAULT"
SHARE = 0.95
#: Arguments of kvsim; there are more seeds than time. `cluster` forks for each seed, so it must limit its own total.
SIMULATORS = {
    "kvsim": ["--seeds", "1000000"],
    "kvsim moves": ["moves", "--seeds", "1000000"],
    "kvsim cluster": ["cluster", "--budget", "{seconds}", "--whole"],
    "kvsim cluster --backups": ["cluster", "--backups", "--budget", "{seconds}", "--whole"],
    "kvsim quorum": ["quorum", "--seeds", "1000000"],
}
#: Goes into the copy: which fault the program has, 0 for none.
SWITCH_SOURCE = f"""\
import Glibc

public let knownFault: Int = getenv("{SWITCH}").flatMap {{ Int(String(cString: $0)) }} ?? 0
"""


@dataclass
class Change:
    path: str
    old: list[str] = field(default_factory=list)
    new: list[str] = field(default_factory=list)


@dataclass
class Fault:
    name: str
    meaning: str
    #: `test_...` of Tests/integration or a suite in Swift; empty for the simulators.
    test: str
    changes: list[Change] = field(default_factory=list)

    @property
    def number(self) -> int:
        """By its name: a fault that is added changes no other file of the copy."""
        return zlib.crc32(self.name.encode())

    @property
    def is_switched(self) -> bool:
        """Else it is in files that cannot ask which fault is wanted."""
        return any("FAULT" in line for change in self.changes for line in change.new)


@dataclass
class Finding:
    machine: str
    #: Of CPU time for a simulator; by the clock for a test, which has many processes.
    seconds: float
    text: str
    #: The same seed fails without the fault too.
    is_unrelated: bool = False


def read_faults(directory: Path) -> list[Fault]:
    """A paragraph for each: `NAME` or `NAME by TEST`, what it does, and for each change a path, old and new lines."""
    faults = []
    for path in sorted(directory.glob("*.txt")):
        for paragraph in path.read_text().split("\n\n"):
            lines = [line for line in paragraph.splitlines() if line]
            if not lines or lines[0].startswith("#"):
                continue
            name, _, test = lines[0].partition(" by ")
            fault = Fault(name, lines[1], test)
            for line in lines[2:]:
                if line[0] not in "+-":
                    fault.changes.append(Change(line))
                elif line[0] == "-":
                    fault.changes[-1].old.append(line[1:])
                else:
                    fault.changes[-1].new.append(line[1:])
            faults.append(fault)
    return faults


def changed_sources(faults: list[Fault]) -> dict[str, str]:
    """The text of every file that faults change, with all of them; ends the program when one does not fit."""
    texts: dict[str, str] = {}
    misfits = []
    for fault in faults:
        for change in fault.changes:
            text = texts.get(change.path) or (ROOT / change.path).read_text()
            old = "\n".join(change.old) + "\n"
            if text.count(old) != 1:
                misfits.append(f"{fault.name}: {text.count(old)} places in {change.path} fit:\n{old}")
            new = "\n".join(change.new).replace("FAULT", f"(knownFault == {fault.number})") + "\n"
            texts[change.path] = text.replace(old, new)
    for path, text in texts.items():
        # `knownFault` is declared in KVBase.
        if "knownFault" in text and "import KVBase\n" not in text and "/KVBase/" not in path:
            texts[path] = "import KVBase\n" + text
    if misfits:
        print("\n".join(misfits), file=sys.stderr)
        raise SystemExit(2)
    return texts


def build(texts: dict[str, str], wanted_faults: list[Fault]) -> None:
    """Writes only what differs, so that little is rebuilt, and builds only what these faults need."""
    folders = ("Sources", "Tests/support", "Tests/swift", "dashboards/console")
    wanted = {
        str(source.relative_to(ROOT)): source.read_bytes()
        for folder in folders for source in (ROOT / folder).rglob("*") if source.is_file()}
    wanted |= {name: text.encode() for name, text in texts.items()}
    wanted["Package.swift"] = (ROOT / "Package.swift").read_bytes()
    wanted["Sources/base/KVBase/KnownFault.swift"] = SWITCH_SOURCE.encode()
    for folder in folders:
        for old in (COPY / folder).rglob("*"):
            if old.is_file() and str(old.relative_to(COPY)) not in wanted:
                old.unlink()
    for name, content in wanted.items():
        target = COPY / name
        if not target.exists() or target.read_bytes() != content:
            target.parent.mkdir(parents=True, exist_ok=True)
            target.write_bytes(content)
    tests = {fault.test for fault in wanted_faults} - {""}
    parts = ["--build-tests"] if any(map(is_swift, tests)) else [] if tests else ["--product", "kvsim"]
    subprocess.run(["swift", "build", *SWIFT_FLAGS, *parts], check=True)


def is_swift(test: str) -> bool:
    return not test.startswith("test_")


def environment(fault: int) -> dict[str, str]:
    return {**os.environ, SWITCH: str(fault), "SWIFT_BACKTRACE": "enable=no"}


@functools.cache
def failure(test: str, seed: int, fault: int, root: Path = ROOT) -> str | None:
    """What the test says first when it fails."""
    command: list[str | Path] = [
        ROOT / ".build/venv/bin/python", "-m", "pytest", "--exitfirst", "--untuned", "--copies", "-m", "",
        root / f"Tests/integration/{test}.py"]
    if is_swift(test):
        command = ["swift", "test", *SWIFT_FLAGS, "--skip-build", "--filter", test]
    ended = subprocess.run(
        command, env=environment(fault) | {"RANGEKEEPER_BIN": str(PROGRAMS), "RANGEKEEPER_SEED": str(seed)}, cwd=root,
        stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, errors="replace", check=False)
    if ended.returncode == 0:
        return None
    said = re.search(r"^(?:E +|_+ .* _+\n(?=\S)|✘ )(.+)", ended.stdout, re.MULTILINE)
    return said[1][:200] if said else f"it ended with {ended.returncode}"


def repository_with(fault: Fault) -> Path:
    copy = COPY / fault.name
    shutil.rmtree(copy, ignore_errors=True)
    shutil.copytree(ROOT, copy, ignore=shutil.ignore_patterns(".build", ".git", "playground", "__pycache__"))
    for name, text in changed_sources([fault]).items():
        (copy / name).write_text(text)
    return copy


def draw(fault: Fault, seconds: int) -> Finding | None:
    """What the fault's test finds."""
    root = ROOT if fault.is_switched else repository_with(fault)
    start = time.monotonic()
    # Those in Swift have many seeds in one run.
    for seed in [1] if is_swift(fault.test) else itertools.count(1):
        text = failure(fault.test, seed, fault.number, root)
        spent = time.monotonic() - start
        if text:
            if anyway := failure(fault.test, seed, 0):
                return Finding(fault.test, spent, f"WITHOUT THE FAULT TOO: seed {seed}: {anyway}", is_unrelated=True)
            return Finding(fault.test, spent, f"seed {seed}: {text}")
        if spent > seconds:
            break
    return None


def kill_group(process: subprocess.Popen[bytes]) -> None:
    if process.returncode is None:
        os.killpg(process.pid, signal.SIGTERM)


def simulate(fault: int, seconds: int, simulators: Sequence[str]) -> Finding | None:
    """What the first simulator finds. All look at once: most faults take one of them a second, and the others never."""
    with contextlib.ExitStack() as stack:
        looking = {}
        for machine in simulators:
            arguments = [argument.format(seconds=seconds) for argument in SIMULATORS[machine]]
            output = stack.enter_context(tempfile.TemporaryFile("w+", errors="replace"))
            process = stack.enter_context(subprocess.Popen(
                [PROGRAMS / "kvsim", *arguments], env=environment(fault), process_group=0,
                stdout=output, stderr=subprocess.STDOUT, stdin=subprocess.DEVNULL))
            stack.callback(kill_group, process)
            if "--budget" not in arguments:
                resource.prlimit(process.pid, resource.RLIMIT_CPU, (seconds, seconds + 5))
            looking[process.pid] = (machine, output, process)
        while looking:
            pid, status, usage = os.wait4(-1, 0)
            machine, output, process = looking.pop(pid)
            process.returncode = os.waitstatus_to_exitcode(status)
            # Its time is over, or the machine's memory.
            if process.returncode in (0, -signal.SIGXCPU, -signal.SIGKILL):
                continue
            output.seek(0)
            said = [line.strip() for line in output if line.strip()] or [f"it ended with {process.returncode}"]
            text = next((line for line in said if line.startswith("seed ")), said[-1])
            return Finding(machine, usage.ru_utime + usage.ru_stime, text)
    return None


def look(faults: list[Fault], seconds: int, simulators: Sequence[str] = ()) -> list[Finding | None]:
    """One after the other, with a line for each."""
    findings = []
    for fault in faults:
        findings.append(draw(fault, seconds) if fault.test else simulate(fault.number, seconds, simulators))
        found = findings[-1] or Finding("nobody", seconds, fault.meaning)
        print(f"{found.machine:24} {found.seconds:5.1f} s  {fault.name:36} {found.text}\n", end="", flush=True)
    return findings


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--only", nargs="+", metavar="NAME", help="these faults")
    parser.add_argument("--seconds", type=int, default=300, help="time of one machine for one fault")
    parser.add_argument("--jobs", type=int, default=3, help="tests that run at once; they wait most of the time")
    parser.add_argument("--cluster", action="store_true", help="search only with kvsim cluster, even if a fault names a test")
    parser.add_argument("--check", action="store_true", help="see whether the faults fit the sources, and end")
    parser.add_argument("--list", action="store_true", help="list the faults, and end")
    arguments = parser.parse_args()
    faults = read_faults(ROOT / "Tests/mutations")
    unknown = set(arguments.only or []) - {fault.name for fault in faults}
    if unknown:
        parser.error(f"no fault named {', '.join(sorted(unknown))}; see --list")
    if arguments.list:
        for fault in faults:
            print(f"{fault.name:40} {fault.meaning}")
        return 0
    texts = changed_sources(faults)
    if arguments.check:
        print(f"{len(faults)} faults fit the sources")
        return 0
    wanted = [fault for fault in faults if not arguments.only or fault.name in arguments.only]
    simulators = list(SIMULATORS)
    if arguments.cluster:
        simulators = ["kvsim cluster", "kvsim cluster --backups"]
        wanted = [replace(fault, test="") for fault in wanted]
    build(texts, wanted)
    by_test = {fault.test: [one for one in wanted if one.test == fault.test] for fault in wanted}
    simulated = by_test.pop("", [])
    # No test runs beside itself, as in `make test`; and none beside the simulators, which wait for any child.
    with ThreadPoolExecutor(arguments.jobs) as pool:
        findings = list(itertools.chain(*pool.map(look, by_test.values(), itertools.repeat(arguments.seconds))))
    if simulated and (found := simulate(0, arguments.seconds, simulators)):
        print(f"{found.machine} finds something without a fault: {found.text}")
        return 1
    findings += look(simulated, arguments.seconds, simulators)
    unrelated = [found.is_unrelated for found in findings if found]
    caught = unrelated.count(False)
    print(f"{caught} of {len(wanted)} faults were found")
    return 0 if caught >= SHARE * len(wanted) and not any(unrelated) else 1


if __name__ == "__main__":
    sys.exit(main())
