#!/usr/bin/env python3
"""Machines on a network of their own, to run Rangekeeper as it is installed.

    scripts/machines.py up DIR m1 m2 m3
    scripts/machines.py run DIR m1 kvnode --config /etc/rangekeeper/node-1.ini
    scripts/machines.py down DIR

Each machine has its own addresses, host name, /etc, /usr, /var and /srv, which begin as those of the real one.
What it writes stands in DIR/NAME. All of it needs root; these commands change nothing outside of DIR, and no packet leaves.
docs/internals/machines.md has the details. The integration tests use this file as a module.
"""

import argparse
import json
import os
import re
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Any, NamedTuple, NoReturn

REPOSITORY = Path(__file__).resolve().parents[1]
#: The first three parts of IPv4 addresses.
NETWORK = "10.0.0"
#: The environment of daemons that reach each other across machines without certificates. Releases that lack the
#: setting ignore it.
OPEN_CLUSTER = {f"{program}_SECURITY_MODE": "open" for program in ("KVCONTROLLERD", "KVNODE", "KVROUTER")}

#: /etc/hosts as Debian's installer writes it, but for the other machines.
OWN_HOSTS = """\
127.0.0.1\tlocalhost
127.0.1.1\t{name}

::1     localhost ip6-localhost ip6-loopback
ff02::1 ip6-allnodes
ff02::2 ip6-allrouters
"""

#: /etc, /usr and /var are the real ones below what the machine writes there, with its image in between. State is
#: no layer: databases map their files. /run is empty: packages that are installed must not find the real systemd.
SET_UP = """
mount --make-rprivate /
for part in etc usr var; do
    mkdir -p "$1/$part" "$1/.work/$part"
    mount -t overlay "machine-$part" \\
        -o "lowerdir=${3:+$3/$part:}/$part,upperdir=$1/$part,workdir=$1/.work/$part" "/$part"
done
mount -t tmpfs machine-run /run
mkdir -p "$1/srv" "$1/state" /var/lib/rangekeeper /etc/rangekeeper
mount --bind "$1/srv" /srv
mount --bind "$1/state" /var/lib/rangekeeper
hostname "$2"
ip link set lo up
"""


class MachinesError(Exception):
    """What cannot be done here, in words for a person."""


class NoNamespaces(MachinesError):
    """Not for this user, or not on this system."""


def _call(*arguments: object, text: str | None = None) -> str:
    result = subprocess.run(
        [str(one) for one in arguments], capture_output=True, text=True, input=text, check=False)
    if result.returncode != 0:
        raise MachinesError(f"{' '.join(map(str, arguments[:6]))}: {result.stderr.strip()}")
    return result.stdout


class Holder(NamedTuple):
    """A process that does nothing but keep namespaces. When it has ended, as with a restart of the real machine,
    its number may be that of any other process."""

    pid: int
    #: The start of the system and that of the process: no other one has the same.
    birth: str

    @classmethod
    def of(cls, pid: int) -> "Holder":
        return cls(pid, _birth(pid))

    @property
    def is_there(self) -> bool:
        return _birth(self.pid) == self.birth


def _birth(pid: int) -> str:
    """Empty when there is no such process."""
    try:
        stat = Path(f"/proc/{pid}/stat").read_text()
    except OSError:
        return ""
    system = Path("/proc/sys/kernel/random/boot_id").read_text().strip()
    # Field 22; the name, which is the second, may contain anything.
    return f"{system} {stat.rpartition(')')[2].split()[19]}"


def _hold(*spaces: str) -> Holder:
    """Makes new namespaces."""
    holder = subprocess.Popen(
        ["unshare", *spaces, "sleep", "infinity"], stdin=subprocess.DEVNULL,
        stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL, start_new_session=True)
    end = time.monotonic() + 10
    while Path(f"/proc/{holder.pid}/comm").read_text().strip() != "sleep":
        if holder.poll() is not None or time.monotonic() > end:
            raise NoNamespaces("no namespaces here: that needs root, and a system that allows it")
        time.sleep(0.001)
    return Holder.of(holder.pid)


class Machine:
    """One of them. Paths are as it sees them itself."""

    def __init__(self, directory: Path, name: str, holder: Holder, number: int, network: str) -> None:
        self.directory = directory
        self.network = network
        self.name = name
        self.holder = holder
        #: The last part of its addresses.
        self.number = number
        #: For everything that is started here from now on.
        self.environment: dict[str, str] = {}

    @property
    def pid(self) -> int:
        return self.holder.pid

    @property
    def ipv4(self) -> str:
        return f"{self.network}.{self.number}"

    @property
    def ipv6(self) -> str:
        return f"fd00::{self.number:x}"

    # Files

    def path(self, path: str) -> Path:
        """Where a file of this machine is found from outside."""
        return Path(f"/proc/{self.pid}/root") / path.lstrip("/")

    def write(self, path: str, content: str | bytes) -> None:
        target = self.path(path)
        target.parent.mkdir(parents=True, exist_ok=True)
        target.write_bytes(content if isinstance(content, bytes) else content.encode())

    def add_disk(self, path: str, size: str) -> None:
        """A disk of its own at `path`: `size` as in 64m."""
        self.path(path).mkdir(parents=True, exist_ok=True)
        self.call("mount", "-t", "tmpfs", "-o", f"size={size}", "disk", path)

    # Programs

    def command(self, *arguments: object) -> list[str]:
        """What to run outside to have it run here."""
        inside = ["nsenter", "-t", str(self.pid), "--net", "--mount", "--uts", "--wdns=/"]
        return [*inside, "--", *map(str, arguments)]

    def _environment(self) -> dict[str, str]:
        own = {name: value for name, value in os.environ.items() if not name.startswith("KV")}
        path = ":".join([*map(str, binaries()), own.get("PATH", "")])
        return own | {"PATH": path} | self.environment

    def run(
        self, *arguments: object, timeout: float = 60, text: str | None = None
    ) -> subprocess.CompletedProcess[str]:
        """Runs a program to its end, whatever that is."""
        return subprocess.run(
            self.command(*arguments), capture_output=True, text=True, timeout=timeout, input=text,
            env=self._environment(), check=False)

    def call(self, *arguments: object, text: str | None = None) -> str:
        """Runs a program that must succeed; answers what it says."""
        result = self.run(*arguments, text=text)
        if result.returncode != 0:
            raise MachinesError(f"{self.name}: {' '.join(map(str, arguments))}: {result.stderr}")
        return result.stdout

    def exec(self, *arguments: object) -> NoReturn:
        """Replaces this process with a program that runs here."""
        command = self.command(*arguments)
        os.execvpe(command[0], command, self._environment())

    def log(self, name: str) -> Path:
        return self.directory / f"{name}.log"

    def start(self, *arguments: object, log: str | None = None) -> subprocess.Popen[bytes]:
        """Starts a daemon; what it says is added to its log."""
        with open(self.log(log or Path(str(arguments[0])).name), "ab") as output:
            return subprocess.Popen(
                self.command(*arguments), stdin=subprocess.DEVNULL, stdout=output, stderr=output,
                # Linux shares the CPU among sessions.
                env=self._environment(), start_new_session=True)

    def processes(self) -> list[int]:
        """Everything that runs here."""
        if not self.holder.is_there:
            return []
        own = os.readlink(f"/proc/{self.pid}/ns/net")
        found = []
        for entry in Path("/proc").glob("[0-9]*"):
            try:
                if os.readlink(entry / "ns/net") == own:
                    found.append(int(entry.name))
            except OSError:
                continue
        return [pid for pid in found if pid != self.pid]

    # What goes wrong on machines

    def shift_clock(self, seconds: float) -> None:
        """The wall clock of what is started here from now on is ahead by so much."""
        library = self.directory / "shifted_clock.so"
        if not library.exists():
            source = REPOSITORY / "Tests/integration/shifted_clock.c"
            _call("cc", "-shared", "-fPIC", "-O1", "-o", library, source, "-ldl")
        self.environment |= {
            "LD_PRELOAD": str(library), "CLOCK_SHIFT": str(int(seconds * 1_000_000_000))}

    def block(self, *rules: str) -> None:
        """Drops incoming packets that match: `tcp dport 7400`, `ip saddr 10.0.0.2`. No rules: all pass."""
        lines = "".join(f"{rule} drop\n" for rule in rules)
        self.call("nft", "-f", "-", text=f"""
            table inet machine
            delete table inet machine
            table inet machine {{
                chain input {{ type filter hook input priority 0; {lines} }}
            }}""")

    def renumber(self, number: int) -> None:
        """Other addresses; connections over the old ones hear nothing any more."""
        self.number = number
        self.call("ip", "addr", "flush", "dev", "eth0", "scope", "global")
        for address in (f"{self.ipv4}/24", f"{self.ipv6}/64"):
            self.call("ip", "addr", "add", address, "dev", "eth0",
                      *(["nodad"] if ":" in address else []))


def binaries() -> list[Path]:
    """Where programs are looked for first: RANGEKEEPER_BIN, or the newest build."""
    if named := os.environ.get("RANGEKEEPER_BIN"):
        return [Path(named).resolve()]
    built = [REPOSITORY / ".build" / kind for kind in ("release", "debug")]
    built = [path for path in built if (path / "kvctl").exists()]
    return sorted(built, key=lambda path: (path / "kvctl").stat().st_mtime, reverse=True)[:1]


def is_in_use(network: str) -> bool:
    """Whether the real machine has a route into a network such as 10.177.0."""
    return bool(_call("ip", "route", "show", "root", f"{network}.0/24"))


class Machines:
    """All machines of a network, by name. `image`: the directory of an earlier machine, which has ended; these
    begin with what it installed. `network`, as in 10.177.0: the real machine is in it too, with the number 254, so
    that its programs can be clients. It must not be in use there."""

    STATE = "machines.json"

    def __init__(
        self, directory: Path, names: Iterable[str], image: Path | None = None, network: str | None = None
    ) -> None:
        names = list(names)
        if wrong := [name for name in names if not re.fullmatch("[a-z][a-z0-9-]{0,14}", name)]:
            raise MachinesError(f"{wrong[0]}: a name has up to 15 small letters, digits and hyphens")
        if network and not re.fullmatch(r"\d+\.\d+\.\d+", network):
            raise MachinesError(f"{network}: a network is the first three parts of its addresses, as in 10.177.0")
        if os.geteuid() != 0:
            raise NoNamespaces("machines are namespaces, and those need root")
        if network and is_in_use(network):
            raise MachinesError(f"{network} is in use on this machine: clients would reach what is there")
        self.directory = directory.resolve()
        self.directory.mkdir(parents=True, exist_ok=True)
        if (self.directory / self.STATE).exists():
            raise MachinesError(f"{directory} has machines already")
        self.switch: Holder | None = None
        self.machines: dict[str, Machine] = {}
        try:
            self.switch = _hold("--net")
            self._at_switch("ip", "link", "add", "switch", "type", "bridge")
            self._at_switch("ip", "link", "set", "switch", "up")
            for number, name in enumerate(names, 1):
                self._add(name, number, image, network or NETWORK)
            if network:
                self._let_in(f"{network}.254/24")
            self.name_all()
        except BaseException:
            self.close()
            raise
        self._save()

    def __getitem__(self, name: str) -> Machine:
        return self.machines[name]

    def _at_switch(self, *arguments: object) -> None:
        assert self.switch
        _call("nsenter", "-t", self.switch.pid, "--net", *arguments)

    def _add(self, name: str, number: int, image: Path | None, network: str) -> None:
        holder = _hold("--net", "--mount", "--uts")
        machine = self.machines[name] = Machine(self.directory / name, name, holder, number, network)
        machine.directory.mkdir(exist_ok=True)
        machine.call("sh", "-eu", "-c", SET_UP, "sh", machine.directory, name,
                     image.resolve() if image else "")
        # The cable has its ends in two namespaces from the start.
        self._at_switch(
            "ip", "link", "add", name, "type", "veth", "peer", "name", "eth0", "netns",
            holder.pid)
        self._at_switch("ip", "link", "set", name, "master", "switch", "up")
        machine.call("ip", "link", "set", "eth0", "up")
        machine.renumber(number)

    def _let_in(self, address: str) -> None:
        """A cable from the real machine. It goes with the switch."""
        assert self.switch
        cable = f"rk{self.switch.pid}"
        _call("ip", "link", "add", cable, "type", "veth", "peer", "name", "Real", "netns", self.switch.pid)
        self._at_switch("ip", "link", "set", "Real", "master", "switch", "up")
        _call("ip", "addr", "add", address, "dev", cable)
        _call("ip", "link", "set", cable, "up")

    def name_all(self, names: Mapping[str, str] | None = None) -> None:
        """Writes /etc/hosts everywhere: what Debian has of a machine itself, and the others. `names`: further
        names and their addresses."""
        for machine in self.machines.values():
            lines = [f"{address}\t{name}\n" for name, address in (names or {}).items()]
            for other in self.machines.values():
                if other is not machine:
                    lines += [f"{other.ipv4}\t{other.name}\n", f"{other.ipv6}\t{other.name}\n"]
            machine.write("/etc/hosts", OWN_HOSTS.format(name=machine.name) + "".join(lines))

    def close(self) -> None:
        """Ends everything that runs there, and the machines. Their files stay."""
        for machine in self.machines.values():
            for pid in machine.processes():
                _kill(pid)
        for holder in [*(machine.holder for machine in self.machines.values()), self.switch]:
            if holder and holder.is_there:
                _kill(holder.pid)
        for machine in self.machines.values():
            shutil.rmtree(machine.directory / ".work", ignore_errors=True)
        (self.directory / self.STATE).unlink(missing_ok=True)

    def cut_off(self, name: str, is_cut: bool = True) -> None:
        """Takes a machine out of the network, without a word to anybody, or puts it back."""
        self._at_switch("ip", "link", "set", name, *(["nomaster"] if is_cut else ["master", "switch"]))

    # For commands that follow each other

    def _save(self) -> None:
        state = {"switch": self.switch, "machines": {
            one.name: {"holder": one.holder, "number": one.number, "network": one.network}
            for one in self.machines.values()}}
        (self.directory / self.STATE).write_text(json.dumps(state))

    @classmethod
    def load(cls, directory: Path) -> "Machines":
        try:
            state: dict[str, Any] = json.loads((directory / cls.STATE).read_text())
        except OSError as error:
            raise MachinesError(f"{directory} has no machines: {error.strerror}") from error
        machines = cls.__new__(cls)
        machines.directory = directory.resolve()
        machines.switch = Holder(*state["switch"])
        machines.machines = {
            name: Machine(machines.directory / name, name, Holder(*one["holder"]), one["number"], one.get("network", NETWORK))
            for name, one in state["machines"].items()}
        return machines


def _kill(pid: int) -> None:
    try:
        os.kill(pid, signal.SIGKILL)
    except ProcessLookupError:
        return
    try:
        os.waitpid(pid, 0)
    except ChildProcessError:
        # Of another process, whose affair its end is.
        return


def main() -> int:
    summary, _, details = (__doc__ or "").partition("\n")
    parser = argparse.ArgumentParser(
        description=summary, epilog=details, formatter_class=argparse.RawDescriptionHelpFormatter)
    commands = parser.add_subparsers(dest="command", required=True)
    up = commands.add_parser("up", help="make machines")
    up.add_argument("directory", type=Path, metavar="DIR")
    up.add_argument("names", nargs="+", metavar="NAME")
    run = commands.add_parser("run", help="run a program on one of them")
    run.add_argument("directory", type=Path, metavar="DIR")
    run.add_argument("name", metavar="NAME")
    run.add_argument("program", nargs=argparse.REMAINDER, metavar="PROGRAM ...")
    down = commands.add_parser("down", help="end them, and all that runs there")
    down.add_argument("directory", type=Path, metavar="DIR")
    options = parser.parse_args()
    try:
        if options.command == "up":
            for machine in Machines(options.directory, options.names).machines.values():
                print(f"{machine.name}\t{machine.ipv4}\t{machine.ipv6}")
        elif options.command == "down":
            Machines.load(options.directory).close()
        else:
            machines = Machines.load(options.directory).machines
            if options.name not in machines:
                raise MachinesError(f"no {options.name}; there are {', '.join(machines)}")
            machine = machines[options.name]
            if not machine.holder.is_there:
                raise MachinesError(
                    f"{machine.name} has ended, as with a restart of the real machine: down, then up")
            machine.exec(*(options.program or ["bash"]))
    except MachinesError as error:
        print(f"machines: {error}", file=sys.stderr)
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
