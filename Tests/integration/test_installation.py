"""The packages installed as the pages have it, on machines of their own: by docs/operate/install-by-hand.md, and in
containers. test_systemd.py has the units under a real systemd."""

import contextlib
import json
import re
import shlex
import shutil

import pytest
import yaml
from conftest import REPOSITORY, wait_for
from harness.skips import require_privileges
from machines import Machines

PAGE = (REPOSITORY / "docs/operate/install-by-hand.md").read_text()
#: Where people have their programs, and no build of today.
PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
DATA = "/var/lib/rangekeeper"


@contextlib.contextmanager
def machines(directory, names, image=None):
    """Machines that end with the block. Their directories stay: a later one may have them as its image."""
    require_privileges()
    network = Machines(directory, names, image)
    try:
        for machine in network.machines.values():
            machine.environment["PATH"] = PATH
        yield network
    finally:
        network.close()


def make_quick(machine):
    """No index of manual pages, no syncs, and no network to ask for packages."""
    machine.call("sh", "-c", "rm -rf /var/lib/man-db/auto-update /etc/apt/sources.list* && "
                             "echo force-unsafe-io > /etc/dpkg/dpkg.cfg.d/tests")


def succeed(machine, *command):
    done = machine.run(*command, timeout=300)
    assert done.returncode == 0, f"{command}\n{done.stdout}{done.stderr}"
    return done.stdout


def as_user(name):
    return ["setpriv", f"--reuid={name}", f"--regid={name}", "--clear-groups"]


# By the page

def steps(page):
    """What stands between fences, in order: (heading above, kind, text)."""
    heading = ""
    for title, kind, text in re.findall(r"^## (.*)$|^```(\w+).*\n((?:.*\n)*?)```$", page, re.MULTILINE):
        heading = title or heading
        if kind:
            yield heading, kind, text


def commands(text):
    return [line.removeprefix("$ ") for line in text.splitlines() if line.startswith("$ ")]


#: Of these parts of the page the first machine is enough.
ONCE = {"Verify the cluster", "Users"}
#: What the reader got from the command that draws one.
SEAL = "5e" * 32
CREDENTIALS = "/run/credentials"

INSTALL = next(command for _, kind, text in steps(PAGE) if kind == "console" for command in commands(text))


@pytest.fixture(scope="module")
def image(packages, tmp_path_factory):
    """The directory of a machine on which the page's first command was run."""
    directory = tmp_path_factory.mktemp("installed")
    with machines(directory, ["image"]) as network:
        machine = network["image"]
        make_quick(machine)
        for package in packages.glob("*.deb"):
            shutil.copy(package, machine.path("/srv"))
        succeed(machine, "bash", "-c", f"cd /srv && {INSTALL}")
    return directory / "image"


class Reader:
    """Follows the page on one of three machines. Names and addresses are the reader's own. There is no systemd:
    what the installed units say is run without it."""

    def __init__(self, network, number, family):
        self.network = network
        self.number = number
        self.family = family
        self.machine = network[f"m{number}"]
        #: As the page has them, by their path.
        self.files = {}
        self.exported = {}
        self.edited = ""
        self.daemons = {}

    def own(self, text):
        text = re.sub(r"^name = (\w+)-1$", rf"name = \1-{self.number}", text, flags=re.MULTILINE)
        text = re.sub(r"\b(node|rack)-1\b", rf"\1-{self.number}", text)
        text = re.sub(r"\bSEAL\b", SEAL, text)
        return re.sub(r"\b10\.0\.1\.(\d)\b", lambda found: self.address(found[1]), text)

    def address(self, number):
        machine = self.network[f"m{number}"]
        return machine.ipv4 if self.family == "IPv4" else f"[{machine.ipv6}]"

    def take_addresses(self):
        """Writes the files anew, with the addresses of today."""
        for path in self.files:
            self.save(path)
        self.machine.environment |= {name: self.own(value) for name, value in self.exported.items()}

    def write(self, text):
        """A file that names itself, or what is typed into the editor."""
        named = re.match(r"# (/.*)\n", text)
        path = named[1] if named else f"/etc/systemd/system/{self.edited}.d/override.conf"
        self.files[path] = text
        # No other one: a daemon that starts may be reading it.
        self.save(path)

    def save(self, path):
        self.machine.write(self.own(path), self.own(self.files[path]))

    def do(self, command):
        words = self.own(command).split()
        if words[:2] == ["systemctl", "edit"]:
            self.edited = words[2] if "." in words[2] else f"{words[2]}.service"
        elif words[:3] == ["systemctl", "enable", "--now"]:
            for unit in words[3:]:
                self.start(unit)
        elif words[0] == "export":
            name, _, value = command.removeprefix("export ").partition("=")
            self.exported[name] = value
            self.take_addresses()
        elif command != INSTALL:
            return succeed(self.machine, "bash", "-c", self.own(command))
        return ""

    # Units

    def read(self, unit):
        """What a unit says; of a setting that it says twice the last."""
        name, _, instance = unit.removesuffix(".service").partition("@")
        file = f"{name}@.service" if instance else unit
        text = self.machine.path(f"/usr/lib/systemd/system/{file}").read_text()
        edited = self.machine.path(f"/etc/systemd/system/{unit}.d/override.conf")
        if edited.exists():
            text += edited.read_text()
        return dict(re.findall(r"^(\w+)=(.*)$", text.replace("%i", instance), re.MULTILINE))

    def hand_over(self, unit, user):
        """The credentials that the unit names and the machine has, in a directory of their own."""
        name, _, instance = unit.partition("@")
        file = f"{name}@.service" if instance else f"{name}.service"
        text = self.machine.path(f"/usr/lib/systemd/system/{file}").read_text().replace("%i", instance)
        directory = f"{CREDENTIALS}/{unit}"
        self.machine.call("install", "-d", "-o", user, directory)
        for known, source in re.findall(r"^LoadCredential=([^:]+):(.*)$", text, re.MULTILINE):
            if self.machine.path(f"/etc/credstore/{source}").exists():
                self.machine.call("install", "-o", user, "-m", "400", f"/etc/credstore/{source}",
                                  f"{directory}/{known}")
        return directory

    def start(self, unit):
        if unit.endswith((".target", ".socket")):
            return
        said = self.read(f"{unit}.service")
        variables = [f"CREDENTIALS_DIRECTORY={self.hand_over(unit, said['User'])}"]
        if "StateDirectory" in said:
            state = f"/var/lib/{said['StateDirectory']}"
            self.machine.call("install", "-d", "-o", said["User"], "-g", said["Group"], state)
            variables.append(f"STATE_DIRECTORY={state}")
        command = ["env", *variables, *as_user(said["User"]), *said["ExecStart"].split()]
        if "Requires" in said:
            # Of the router, which the first client starts.
            port = self.read(said["Requires"])["ListenStream"]
            command = ["systemd-socket-activate", f"--listen={port}", "--fdname=resp", *command]
        self.daemons[unit] = self.machine.start(*command, log=unit)

    def lose_power(self):
        for daemon in self.daemons.values():
            daemon.kill()
            daemon.wait()


def install(network, family):
    """Follows the page on the three machines, up to what is done only once."""
    readers = [Reader(network, number, family) for number in (1, 2, 3)]
    for heading, kind, text in steps(PAGE):
        for reader in readers if heading not in ONCE else []:
            if kind == "ini":
                reader.write(text)
            for command in commands(text):
                reader.do(command)
    return readers


@pytest.mark.parametrize("family", ["IPv4", "IPv6"])
@pytest.mark.extended_cases("IPv6")
def test_the_page_makes_a_cluster_whose_addresses_may_change(image, tmp_path, family):
    with machines(tmp_path / "site", ["m1", "m2", "m3"], image) as network:
        readers = install(network, family)
        first = readers[0]

        def redis(name, *command):
            identity = f"{DATA}/controller/security"
            return succeed(first.machine, "redis-cli", "-h", name, "--tls", "--cacert", f"{identity}/certificate.pem",
                           "--cert", f"{identity}/certificate.pem", "--key", f"{identity}/key.pem", *command).strip()

        def are_in_place():
            status = json.loads(succeed(first.machine, "kvctl", "status", "-o", "json"))
            return {node["name"]: node["rpc"] for node in status["nodes"]} == {
                f"node-{number}": f"{first.address(number)}:7400" for number in (1, 2, 3)}

        # Their first clients start the routers.
        assert [redis(name, "PING") for name in ("m1", "m2", "m3")] == ["PONG"] * 3
        told = {}
        for heading, _, text in steps(PAGE):
            for command in commands(text) if heading == "Verify the cluster" else []:
                # A reader looks again until all is well.
                wait_for(lambda command=command: told.update({command: first.do(command)}) or True,
                         what=command)
        assert told["kvctl record get first hello"] == "world\n"
        assert are_in_place()
        assert redis("m2", "KV.CREATE", "kept") == "OK"
        assert redis("m2", "HSET", "kept", "k", "v") == "1"

        for reader in readers:
            reader.lose_power()
        # Each has the address of another one, but for the last.
        for name, number in (("m3", 30), ("m2", 3), ("m1", 2)):
            network[name].renumber(number)
        network.name_all()
        for reader in readers:
            reader.take_addresses()
            for unit in list(reader.daemons):
                reader.start(unit)
        wait_for(lambda: [redis(name, "PING") for name in ("m1", "m2", "m3")] == ["PONG"] * 3, 30, "the routers")
        # `kvctl status` fails unless all is well.
        wait_for(are_in_place, 60, "a healthy cluster")
        assert redis("m2", "HGET", "kept", "k") == "v"


@pytest.mark.long
def test_the_controllers_of_the_page_come_back_by_the_runbook(image, tmp_path):
    """Both ways of Runbooks/restore.md for a closed cluster, whose authority is not its first one any more."""
    section = (REPOSITORY / "Runbooks/restore.md").read_text().partition("\n## Restore controller certificates\n")[2]
    directory_is_left, seal_is_left = re.findall(r"^```\n(.*?)^```$", section, re.DOTALL | re.MULTILINE)
    into = f"{DATA}/controller"
    with machines(tmp_path / "site", ["m1", "m2", "m3"], image) as network:
        readers = install(network, "IPv4")
        first = readers[0]
        for heading, _, text in steps(PAGE):
            for command in commands(text) if heading == "Verify the cluster" else []:
                if command.startswith("export "):
                    first.do(command)

        def stop(reader):
            reader.daemons["kvcontrollerd"].terminate()
            reader.daemons["kvcontrollerd"].wait()

        def wait_until_healthy():
            wait_for(lambda: first.do("kvctl status"), 60, "a healthy cluster")

        # Its first client starts the router.
        first.machine.run("redis-cli", "PING")
        wait_until_healthy()
        first.do("kvctl table create kept")
        wait_for(lambda: first.do("kvctl record put kept k v"), what="a router that takes a write")
        first.do("kvctl certs rotate")
        wait_for(lambda: 1 not in [one["number"] for one in json.loads(first.do("kvctl security status -o json"))["authorities"]],
                 180, "the removal of the first CA")
        peers = ",".join(f"controller-{reader.number}={reader.machine.ipv4}:7300" for reader in readers)
        for block in (directory_is_left, seal_is_left):
            for reader in readers:
                stop(reader)
            for reader in readers:
                # The parent directory is the user's by tmpfiles.d, which nothing runs here.
                reader.do(f"chown rangekeeper: {DATA} && rm -rf {into}.lost && mv {into} {into}.lost")
                filled = block.replace("INTO", into).replace("STATE", "/srv/disk1/rangekeeper/security/state")
                reader.do(f"set -e\n{filled}")
            first.do(f"runuser -u rangekeeper -- kvctl metadata recover --nodes {first.machine.ipv4}:7400 "
                     f"--into {into} --name controller-1 --peers {peers}")
            for reader in readers:
                reader.start("kvcontrollerd")
            wait_until_healthy()
            assert first.do("kvctl record get kept k") == "v\n"
            assert first.do("kvctl security status").startswith("require")


# In containers

#: What an image has beside the directories that are a machine's own.
ROOT = """
mkdir /run/root
mount -t tmpfs root /run/root
cd /run/root
cp -d /bin /sbin /lib* .
mkdir dev etc proc run sys usr var
mkdir -m 1777 tmp
for part in dev etc proc sys usr var; do mount --rbind "/$part" "$part"; done
"""


def build(machine, context):
    """Carries out the steps of the Containerfile; returns as whom its programs run."""
    machine.call("sh", "-euc", ROOT)
    text = (REPOSITORY / "containers/Containerfile").read_text()
    text = re.sub(r"^#.*\n", "", text, flags=re.MULTILINE).replace("\\\n", "")
    first, *rest = [line.split(None, 1) for line in text.splitlines() if line]
    assert first == ["FROM", "debian:12-slim"]
    user = "root"
    for step, what in rest:
        if step == "COPY":
            pattern, target = what.split()
            place = machine.path(f"/run/root{target}")
            place.mkdir()
            for file in context.glob(pattern):
                shutil.copy(file, place)
        elif step == "RUN":
            succeed(machine, "chroot", "/run/root", "sh", "-c", what)
        elif step == "USER":
            user = what
        else:
            assert (step, what) == ("VOLUME", DATA), "a step that this test does not know"
    return user


@pytest.mark.extended
def test_the_containers_make_a_cluster(packages, tmp_path):
    with machines(tmp_path / "build", ["image"]) as network:
        make_quick(network["image"])
        user = build(network["image"], packages)
        # A new volume belongs to the owner of the directory that it covers.
        assert user != "root" and succeed(network["image"], "stat", "--format=%U", DATA) == f"{user}\n"
    services = yaml.safe_load((REPOSITORY / "containers/compose.yaml").read_text())["services"]
    with machines(tmp_path / "site", services, tmp_path / "build/image") as network:
        def inside(name, *command):
            variables = services[name]["environment"]
            return ["env", "-i", f"PATH={PATH}", *(f"{key}={value}" for key, value in variables.items()),
                    *as_user(user), *command]

        for name, service in services.items():
            assert service.get("volumes", [f"{name}:{DATA}"]) == [f"{name}:{DATA}"]
            network[name].call("chown", f"{user}:", DATA)
            network[name].start(*inside(name, *shlex.split(service["command"])), log="daemon")
        succeed(network["router-1"], *inside("router-1", "kvctl", "cluster", "wait", "--timeout", "60s"))
        for name, service in services.items():
            succeed(network[name], *inside(name, "sh", "-c", service["healthcheck"]["test"]))
        assert succeed(network["node-1"], "redis-cli", "-h", "router-1", "KV.CREATE", "t") == "OK\n"
        assert succeed(network["node-1"], "redis-cli", "-h", "router-1", "HSET", "t", "k", "v") == "1\n"
        assert succeed(network["node-3"], "redis-cli", "-h", "router-1", "HGET", "t", "k") == "v\n"
