"""Hosts with systemd, sshd and sudo, and an operator's workstation, for testing `kvctl cluster`.

    lab.py up DIR PACKAGES [HOSTS]      keeps a lab running until it is interrupted
    lab.py run DIR NAME [COMMAND...]    runs a command or a shell on `operator`, or as root on db1, db2, ...

The network is that of scripts/machines.py, and systemd/boot.sh boots each host. No packet leaves a lab, so any number
of them can use the same addresses. docs/internals/machines.md has the details.
"""

import argparse
import contextlib
import ctypes
import json
import os
import select
import shutil
import signal
import socket
import subprocess
import sys
import time
from pathlib import Path

import pytest
import redis
from conftest import BINARIES, REPOSITORY, wait_for
from harness.skips import require_privileges
from machines import Holder, Machine, Machines, MachinesError
from redis.backoff import NoBackoff
from redis.retry import Retry

SYSTEMD = Path(__file__).resolve().with_name("systemd")
PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
#: The operator's login, and the password in the file ~/password.
USER, PASSWORD = "anna", "lab-password-7c41e09b"
HOME = "/srv/anna"
#: One directory on all hosts, like a network mount.
SHARED = "/mnt/shared"
CLONE_NEWNET = 0x40000000

# The algorithms are the cheapest ones.
SSH_CONFIG = """\
Host *
    User deploy
    AddressFamily inet
    StrictHostKeyChecking yes
    UpdateHostKeys no
    KexAlgorithms curve25519-sha256
    Ciphers aes128-gcm@openssh.com
"""


def generate_key(path):
    """Returns the public key."""
    path.parent.mkdir(parents=True, exist_ok=True)
    path.unlink(missing_ok=True)
    subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-C", "lab", "-f", path], check=True)
    return path.with_suffix(".pub").read_text()


class LabMachine(Machine):
    """Commands get nothing of the test's environment."""

    def __init__(self, machine, holder=None):
        super().__init__(machine.directory, machine.name, holder or machine.holder, machine.number, machine.network)

    def _environment(self):
        return {"PATH": PATH, "LANG": "C.UTF-8", "TERM": "xterm"} | self.environment

    def sh(self, script):
        """Runs a script that must succeed, and returns its output."""
        return self.call("bash", "-e", "-c", script)

    def read(self, path):
        return self.path(path).read_text()


class Host(LabMachine):
    """The container that runs in a machine's network namespace. Commands run as root, and not through SSH."""

    def __init__(self, machine):
        super().__init__(machine, Holder.of(self.init_of(machine)))

    @staticmethod
    def init_of(machine):
        for pid in machine.processes():
            with contextlib.suppress(OSError):
                if f"NSpid:\t{pid}\t1\n" in Path(f"/proc/{pid}/status").read_text():
                    return pid
        raise MachinesError(f"{machine.name} is not running")

    def command(self, *arguments):
        if not self.holder.is_there:
            raise MachinesError(f"{self.name} is not running")
        return ["nsenter", "-t", str(self.pid), "--all", "--wdns=/", "--", *map(str, arguments)]

    def journal(self, *arguments):
        return self.call("journalctl", "--no-pager", "--all", *arguments)

    def daemons(self):
        """The process ID of each running service of Rangekeeper, Prometheus and HAProxy, by unit."""
        shown = self.call("systemctl", "show", "--property=Id,MainPID", "kv*.service", "*prometheus*.service",
                          "*haproxy*.service")
        units = [dict(line.split("=") for line in unit.split()) for unit in shown.split("\n\n") if unit.strip()]
        return {unit["Id"]: int(unit["MainPID"]) for unit in units if unit["MainPID"] != "0"}


class Operator(LabMachine):
    """The workstation. Commands run as an ordinary user in the home directory, where relative paths begin too."""

    def command(self, *arguments):
        return super().command(
            "setpriv", f"--reuid={USER}", f"--regid={USER}", "--clear-groups", "env", f"--chdir={HOME}", *arguments)

    def _environment(self):
        own = {"PATH": f"/srv/bin:{PATH}", "HOME": HOME, "USER": USER, "LOGNAME": USER, "TMPDIR": "/srv/tmp"}
        return super()._environment() | own | self.environment

    def path(self, path):
        return super().path(os.path.join(HOME, path))

    @contextlib.contextmanager
    def terminal(self, *arguments):
        """Runs a command on a terminal. Yields the process, and a function that waits for a prompt, types an answer
        unless that is None, and returns what was shown."""
        master, slave = os.openpty()
        process = subprocess.Popen(["setsid", "--ctty", *self.command(*arguments)],
                                   stdin=slave, stdout=slave, stderr=slave, env=self._environment())

        def answer(prompt, text=""):
            shown, deadline = b"", time.monotonic() + 300
            while prompt.encode() not in shown:
                has_ended = process.poll() is not None
                if select.select([master], [], [], 1)[0]:
                    shown += os.read(master, 65_536)
                else:
                    assert not has_ended and time.monotonic() < deadline, shown.decode(errors="replace")
            if text is not None:
                os.write(master, f"{text}\n".encode())
            return shown.decode(errors="replace")

        try:
            yield process, answer
        finally:
            process.kill()
            process.wait()
            os.close(master)
            os.close(slave)

    def write(self, path, content, mode=0o600):
        super().write(path, content)
        home = self.path(HOME).stat()
        os.chown(self.path(path), home.st_uid, home.st_gid)
        self.path(path).chmod(mode)


class Lab:
    """A context manager. The hosts are db1 at 10.0.0.1, db2 at 10.0.0.2, and so on. `packages` is a directory or a list
    of .deb files, which the operator finds in ~/debs."""

    def __init__(self, directory, hosts=3, packages=()):
        self.directory = Path(directory).resolve()
        self.names = [f"db{number}" for number in range(1, hosts + 1)]
        self.hosts = {}
        self._packages = packages
        self._containers = {}

    def __getitem__(self, name):
        return self.hosts[name]

    def __enter__(self):
        require_privileges()
        if not all(shutil.which(program, path=PATH) for program in ("sshd", "sudo")):
            pytest.skip("no sshd or no sudo (see: make deps)")
        with contextlib.ExitStack() as cleanup:
            self.machines = Machines(self.directory, [*self.names, "operator"])
            # Ends the lab when its input closes, which also happens if this process is killed.
            reaper = subprocess.Popen(
                ["sh", "-c", 'read _; exec "$@"', "sh", sys.executable, REPOSITORY / "scripts/machines.py", "down",
                 self.directory], stdin=subprocess.PIPE, start_new_session=True)
            cleanup.callback(self._close, reaper)
            (self.directory / "shared").mkdir()
            (self.directory / "shared").chmod(0o777)
            user_key = self._prepare_operator()
            self.operator.write(".ssh/known_hosts", "".join(self._boot(name, user_key) for name in self.names))
            self.use_packages(self._packages)
            for name in self.names:
                self._wait_for_boot(name)
            self._cleanup = cleanup.pop_all()
        return self

    def __exit__(self, *_):
        with self._cleanup:
            for host in self.hosts.values():
                with contextlib.suppress(MachinesError):
                    (self.directory / f"{host.name}.log").write_text(host.journal("--output=short-precise"))

    def _close(self, reaper):
        reaper.communicate(timeout=60)
        for container in self._containers.values():
            container.wait(timeout=60)
        for package in self.directory.glob(f"operator{HOME}/*/*.deb"):
            package.unlink()

    def _prepare_operator(self):
        machine = self.machines["operator"]
        user_key = generate_key(machine.path(f"{HOME}/.ssh/id_ed25519"))
        # The programs are mounted, because the user may have no access to the directories above them.
        machine.call("sh", "-e", "-c", f"""
            sed -i '/^{USER}:/d' /etc/passwd /etc/shadow /etc/group /etc/gshadow
            useradd --no-log-init --home-dir {HOME} --shell /bin/bash {USER}
            mkdir /srv/bin /srv/tmp
            chown -R {USER}: {HOME} /srv/tmp
            mount --bind -o ro "$1" /srv/bin
            : > /etc/ssh/ssh_config""", "sh", BINARIES)
        self.operator = Operator(machine)
        self.operator.write(".ssh/config", SSH_CONFIG)
        self.operator.write("password", PASSWORD + "\n")
        return user_key

    def _boot(self, name, user_key):
        """Returns the host's line for known_hosts."""
        machine = self.machines[name]
        etc = machine.directory / "files/etc"
        host_key = generate_key(etc / "ssh/ssh_host_ed25519_key")
        (etc / "ssh/authorized_keys").write_text(user_key)
        (etc / "hostname").write_text(name + "\n")
        shutil.copyfile(machine.path("/etc/hosts"), etc / "hosts")
        self._containers[name] = subprocess.Popen(
            [SYSTEMD / "boot.sh", machine.directory, SYSTEMD / "prepare-host.sh", "--resolv-conf=off",
             f"--network-namespace-path=/proc/{machine.pid}/ns/net", f"--bind={self.directory}/shared:{SHARED}",
             "systemd.unit=multi-user.target"], stdout=subprocess.PIPE, text=True, start_new_session=True)
        return f"{name},{machine.ipv4},{machine.ipv6} {host_key}"

    def _wait_for_boot(self, name):
        container, machine = self._containers[name], self.machines[name]
        wait_for(lambda: container.poll() is not None or self.is_listening(machine.ipv4, 22), 120, f"sshd on {name}")
        if container.returncode == 77:
            pytest.skip(f"systemd cannot be booted here: {container.stdout.read().strip()}")
        assert container.returncode is None, (machine.directory / "console.log").read_text()
        self.hosts[name] = Host(machine)

    # Faults

    def cut_off(self, name, is_cut=True):
        """Silently drops all traffic of a host or of `operator`, or restores it."""
        self.machines.cut_off(name, is_cut)

    def reboot(self, *names):
        for name in names:
            self[name].run("systemctl", "reboot", "--no-block")
        for name in names:
            wait_for(lambda name=name: not self[name].holder.is_there, 120, f"the shutdown of {name}")
            self._wait_for_boot(name)

    def follow_reboots(self):
        """Attaches to the hosts that something else has rebooted, such as `kvctl cluster reboot`."""
        for name in self.names:
            if not self[name].holder.is_there:
                self._wait_for_boot(name)

    # The operator

    def use_packages(self, packages, directory="debs"):
        """Replaces the packages in a directory of the operator."""
        target = self.operator.path(directory)
        shutil.rmtree(target, ignore_errors=True)
        self.operator.call("mkdir", directory)
        for package in Path(packages).glob("*.deb") if isinstance(packages, str | Path) else packages:
            shutil.copyfile(package, target / package.name)

    def write_topology(self, hosts=("db1", "db2", "db3"), extra="", controllers=("db1", "db2", "db3")):
        """Writes ~/cluster.yaml, with each host in a zone of its own. `extra` follows the last host."""
        choice = "" if "backup:" in extra else "backup: none\n"
        rows = "".join(f"  - {{name: {name}, address: {self[name].ipv4}, zone: zone-{self[name].number}}}\n"
                       for name in hosts)
        self.operator.write(
            "cluster.yaml", f"name: shop\npackages: ./debs\n{choice}controllers: [{', '.join(controllers)}]\nhosts:\n{rows}{extra}")

    def kvctl(self, *arguments, code=0, timeout=400):
        """Runs the operator's kvctl, which must exit with `code` unless that is None. operator.log has the output."""
        result = self.operator.run("kvctl", *arguments, timeout=timeout, text="")
        transcript = f"$ kvctl {' '.join(map(str, arguments))}\n{result.stdout}{result.stderr}[{result.returncode}]\n"
        with (self.directory / "operator.log").open("a") as log:
            log.write(transcript)
        assert code in (None, result.returncode), transcript
        return result

    def json(self, *arguments, code=0):
        return json.loads(self.kvctl(*arguments, "-o", "json", code=code).stdout)

    def apply(self, *flags, code=0):
        return self.kvctl("cluster", "apply", "--yes", "--password-file", "password", *flags, code=code)

    # Clients

    @contextlib.contextmanager
    def network(self):
        """Sockets that this thread opens in the block are on the operator's machine, and remain there."""
        with open("/proc/thread-self/ns/net") as own, open(f"/proc/{self.operator.pid}/ns/net") as inside:
            _enter_network(inside)
            try:
                yield
            finally:
                _enter_network(own)

    def is_listening(self, address, port):
        with self.network(), socket.socket() as probe:
            probe.settimeout(1)
            return probe.connect_ex((address, port)) == 0

    def authority(self):
        """A file with the CA certificate. The operator must be logged in."""
        file = self.directory / "authority.pem"
        if not file.exists():
            file.write_text(self.kvctl("certs", "ca").stdout)
        return file

    def redis(self, host="db1", port=6379, timeout=30, username=USER, password=PASSWORD):
        """A client that verifies the router's certificate, and never repeats a command."""
        return redis.Redis.from_pool(redis.ConnectionPool(
            connection_class=_Connection, lab=self, host=self[host].ipv4, port=port, username=username, password=password,
            ssl_ca_certs=self.authority(), ssl_check_hostname=True, socket_timeout=timeout, retry=Retry(NoBackoff(), 0)))


class _Connection(redis.SSLConnection):
    def __init__(self, lab, **options):
        super().__init__(**options)
        self._lab = lab

    def _connect(self):
        with self._lab.network():
            return super()._connect()


def _enter_network(namespace):
    if ctypes.CDLL(None, use_errno=True).setns(namespace.fileno(), CLONE_NEWNET) != 0:
        raise OSError(ctypes.get_errno(), "setns")


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    commands = parser.add_subparsers(dest="command", required=True)
    up = commands.add_parser("up")
    up.add_argument("directory", type=Path)
    up.add_argument("packages", type=Path)
    up.add_argument("hosts", type=int, nargs="?", default=3, choices=range(1, 10))
    run = commands.add_parser("run")
    run.add_argument("directory", type=Path)
    run.add_argument("name")
    run.add_argument("program", nargs=argparse.REMAINDER)
    options = parser.parse_args()
    if options.command == "run":
        machines = Machines.load(options.directory).machines
        if options.name not in machines or not machines[options.name].holder.is_there:
            parser.error(f"{options.name} is not running; this lab has {', '.join(machines)}")
        (Operator if options.name == "operator" else Host)(machines[options.name]).exec(*options.program or ["bash"])
    if options.directory.exists():
        parser.error(f"{options.directory} exists")
    if not any(options.packages.glob("*.deb")):
        parser.error(f"{options.packages} has no packages (see: make deb)")
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, lambda *_: sys.exit())
    with Lab(options.directory, options.hosts, options.packages) as lab:
        lab.write_topology(lab.names[:3], controllers=lab.names[:3 if options.hosts >= 3 else 1])
        print(f"ready: operator, {', '.join(lab.names)}; process {os.getpid()}", flush=True)
        signal.pause()


if __name__ == "__main__":
    try:
        main()
    except (MachinesError, pytest.skip.Exception) as error:
        sys.exit(f"lab: {error}")
