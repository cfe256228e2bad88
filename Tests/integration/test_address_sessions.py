"""Addresses as people write them, drawn for daemons on three machines: where each listens, what it announces, how it names the controller,
and which families the network has. Some are mistakes. Whatever they are:

- a mistake is named, and when the operator has mended what was named, the cluster serves;
- a daemon answers at the addresses that its setting means (docs/reference/network.md), and at no others;
- every address that the cluster shows leads there from another machine;
- a socket that a daemon is handed stays as it was.

RANGEKEEPER_SEED (1) draws other sessions.
"""

import os
import random
from dataclasses import dataclass, field
from functools import partial

import pytest
from conftest import wait_for
from test_machines import site, without_ipv4, without_ipv6  # noqa: F401

SEED = int(os.environ.get("RANGEKEEPER_SEED", "1"))
#: Of each program, by the key below `listen` and `announce`; the first is the one that it is there for.
PORTS = {"kvcontrollerd": {"rpc": 7300, "admin": 7301}, "kvnode": {"rpc": 7400, "admin": 7401}, "kvrouter": {"resp": 6379, "admin": 7501}}
LOOPBACK = {4: "127.0.0.1", 6: "[::1]"}
#: In the network of the machines, and of none of them.
NOBODY = {4: "10.0.0.77", 6: "[fd00::77]"}
#: As systemd does it. Arguments: host, port, length of the queue, the command.
HAND_OVER = """
import os, socket, sys
host, port, queue, *command = sys.argv[1:]
family = socket.AF_INET6 if ":" in host else socket.AF_INET
own = socket.create_server((host, int(port)), family=family, backlog=int(queue), dualstack_ipv6=host == "::")
os.dup2(own.fileno(), 3)
os.set_inheritable(3, True)
os.execvpe(command[0], command, os.environ | {"LISTEN_PID": str(os.getpid()), "LISTEN_FDS": "1", "LISTEN_FDNAMES": "resp"})
"""


@dataclass
class Daemon:
    machine: str
    program: str
    name: str
    settings: dict = field(default_factory=dict)
    #: The hosts at which each of its ports answers.
    answers: dict = field(default_factory=dict)
    #: Host, port and queue of the socket that it is handed.
    handed: tuple = ()
    #: What its settings have in place of the right ones; None leaves one out.
    mistake: dict = field(default_factory=dict)
    #: A line that names the mistake has all of these.
    words: tuple = ()


class Session:
    def __init__(self, machines, seed):
        self.site, self.random = machines, random.Random(seed)
        self.families = self.random.choice([(4, 6), (4, 6), (4, 6), (4,), (6,)])
        if self.families != (4, 6):
            (without_ipv6 if self.families == (4,) else without_ipv4)(self.site)
        #: Lines for /etc/hosts of all machines.
        self.names = []
        self.controller = self.draw("m1", "kvcontrollerd", "controller-1")
        self.daemons = [self.controller, *(self.draw(f"m{number}", "kvnode", f"node-{number}") for number in (1, 2, 3)),
                        *(self.draw(machine, "kvrouter", f"router-{machine}") for machine in self.random.sample(["m1", "m2", "m3"], 2))]
        for daemon in self.random.sample(self.daemons[1:], self.random.randrange(4)):
            self.err(daemon)
        self.site.controllers = f"{self.outward(self.controller, 'rpc')[0]}:7300"
        for machine in self.site.machines.machines.values():
            machine.write("/etc/hosts", machine.path("/etc/hosts").read_text() + "".join(self.names))

    # Drawing

    def own(self, machine):
        return {family: {4: self.site[machine].ipv4, 6: f"[{self.site[machine].ipv6}]"}[family] for family in self.families}

    def hosts(self, machine):
        return {*self.own(machine).values(), *(LOOPBACK[family] for family in self.families)}

    def outward(self, daemon, key):
        return sorted(daemon.answers[key] - set(LOOPBACK.values()))

    def name_of(self, *hosts):
        name = f"name{len(self.names)}.example"
        self.names += [f"{host.strip('[]')}\t{name}\n" for host in self.random.sample(hosts, len(hosts))]
        return name

    def draw_place(self, machine):
        """A host to listen on for others, and the hosts that it means."""
        own = self.own(machine)
        one = self.random.choice(list(own.values()))
        places = [(host, self.hosts(machine)) for host in ("", "", "*", "[::]")] + [(one, {one}), (self.name_of(one), {one})]
        if 4 in own:
            places.append(("0.0.0.0", {own[4], LOOPBACK[4]}))
        return self.random.choice(places)

    def draw_way(self, daemon, key):
        """A host by which every machine reaches that port: a name may have other addresses too."""
        right = self.random.choice(self.outward(daemon, key))
        others = {*self.own(daemon.machine).values(), *(NOBODY[family] for family in self.families)} - {right}
        return self.random.choice([right, self.name_of(right, *self.random.sample(sorted(others), self.random.randint(1, len(others))))])

    def draw(self, machine, program, name):
        daemon = Daemon(machine, program, name, {"name": name})
        if program != "kvrouter":
            daemon.settings["data"] = f"/var/lib/rangekeeper/{name}"
        is_narrow = False
        for key, port in PORTS[program].items():
            host, daemon.answers[key] = self.draw_place(machine)
            if key == "resp" and self.random.random() < 0.4:
                host = self.random.choice(list(self.own(machine).values()))
                daemon.handed, daemon.answers[key] = (host.strip("[]"), port, self.random.choice([128, 1024, 4096])), {host}
            else:
                daemon.settings[f"listen.{key}"] = f"{host}:{port}"
            is_narrow |= host == "0.0.0.0"
            if self.random.random() < 0.2 or host == "0.0.0.0" and not self.may_come_by_ipv4(daemon):
                daemon.settings[f"announce.{key}"] = f"{self.draw_way(daemon, key)}:{port}"
        if program != "kvcontrollerd":
            ways = [self.draw_way(self.controller, "rpc")]
            if machine != "m1":
                ways.append("m1")
            elif LOOPBACK[4] in self.controller.answers["rpc"]:
                ways += ["m1", "localhost"]
            if is_narrow and self.may_come_by_ipv4(daemon):
                ways = [self.name_of(*self.own("m1").values())]
            daemon.settings["controllers"] = f"{self.random.choice(ways)}:7300"
        return daemon

    def may_come_by_ipv4(self, daemon):
        """Else a port on 0.0.0.0 needs `announce`: docs/reference/network.md."""
        first = next(iter(PORTS[daemon.program]))
        return 6 not in self.families or (
            daemon.machine != "m1" and self.site["m1"].ipv4 in self.controller.answers["rpc"]
            and self.site[daemon.machine].ipv4 in daemon.answers[first] and f"announce.{first}" not in daemon.settings)

    def err(self, daemon):
        family = self.random.choice(self.families)
        nobody, elsewhere = NOBODY[family], self.random.choice([NOBODY[family], self.own("m2")[family], "m3"])
        mistakes = [({"controllers": f"{elsewhere}:7300"}, (f"{elsewhere}:7300", "reason")),
                    ({"listen.admin": f"{nobody}:7000"}, (f"listen on {nobody}:7000",))]
        if daemon.program == "kvnode":
            # Debian has the name of a machine at its loopback.
            hidden = [f"{host}:7400" for host in (LOOPBACK[family], "localhost", daemon.machine)]
            mistakes += [({"listen.rpc": address, "announce.rpc": None}, (daemon.name, "listen.rpc")) for address in (None, *hidden)]
            mistakes.append(({"announce.rpc": f"{nobody}:7400"}, (daemon.name, f"{nobody}:7400", "announce.rpc")))
        daemon.mistake, daemon.words = self.random.choice(mistakes)

    # Running

    def start(self, daemon):
        text = "".join(f"{name} = {value}\n" for name, value in (daemon.settings | daemon.mistake).items() if value is not None)
        print(f"--- on {daemon.machine}", *daemon.handed, f"\n{text}")
        machine, path = self.site[daemon.machine], f"/etc/rangekeeper/{daemon.name}.ini"
        machine.write(path, text)
        front = ("python3", "-c", HAND_OVER, *daemon.handed) if daemon.handed else ()
        self.site.daemons[daemon.machine, daemon.program] = machine.start(*front, daemon.program, "--config", path, log=daemon.program)

    def named(self):
        """A daemon whose mistake stands in its log, or in a finding."""
        findings = [str(finding) for finding in self.site.json("doctor").get("findings", [])]
        for daemon in self.daemons:
            lines = findings + self.site.log(daemon.machine, daemon.program).splitlines()
            if daemon.mistake and any(all(word in line for word in daemon.words) for line in lines):
                return daemon
        raise AssertionError(f"not named: {[(one.name, one.mistake) for one in self.daemons if one.mistake]}; findings: {findings}")

    def connects(self, machine, address):
        host, _, port = address.rpartition(":")
        return self.site[machine].run("bash", "-c", f": </dev/tcp/{host.strip('[]')}/{port}").returncode == 0

    def check_listening(self, daemon):
        for key, port in PORTS[daemon.program].items():
            found = {host for host in self.hosts(daemon.machine) if self.connects(daemon.machine, f"{host}:{port}")}
            assert found == daemon.answers[key], f"{daemon.name} with listen.{key} = {daemon.settings.get(f'listen.{key}')} answers at {found}"
        if daemon.handed:
            _, port, queue = daemon.handed
            found = int(self.site[daemon.machine].call("ss", "-Hltn", f"sport = {port}").split()[2])
            assert found == queue, f"{daemon.name} was handed a queue of {queue}, and has one of {found}"
        return True

    def check_shown(self):
        status = self.site.json("status")
        shown = {one["name"]: one for kind in ("controllers", "nodes", "routers") for one in status.get(kind, [])}
        for daemon in self.daemons:
            assert daemon.name in shown, f"{daemon.name} with controllers = {daemon.settings.get('controllers')} is not in the cluster"
            for key, port in PORTS[daemon.program].items():
                address = shown[daemon.name][key]
                host = address.removesuffix(f":{port}")
                names = {line.split()[1] for line in self.names if line.split()[0] in {one.strip("[]") for one in self.outward(daemon, key)}}
                assert host in {*self.outward(daemon, key), *names}, \
                    f"{daemon.name} is shown with {key} {address}, and others reach it at {self.outward(daemon, key)}"
        return True

    def check_serving(self, router):
        host = self.outward(router, "resp")[0].strip("[]")
        created = self.site.redis("KV.CREATE", "t", "IFMISSING", machine="m2", host=host)
        assert created == "OK", created + self.site.kvctl("doctor").stdout
        written = self.site.redis("HSET", "t", router.name, "v", machine="m2", host=host)
        assert written in ("0", "1"), written + self.site.kvctl("doctor").stdout
        return True

    def run(self):
        for daemon in self.random.sample(self.daemons, len(self.daemons)):
            self.start(daemon)
        while any(daemon.mistake for daemon in self.daemons):
            daemon = wait_for(self.named, what="a word on a mistake")
            self.site.stop(daemon.machine, daemon.program)
            daemon.mistake = {}
            self.start(daemon)
        for daemon in self.daemons:
            wait_for(partial(self.check_listening, daemon), what="listening as it is meant")
        wait_for(self.check_shown, what="addresses for everybody")
        for router in self.daemons[-2:]:
            wait_for(partial(self.check_serving, router), what="a write")
        wait_for(lambda: self.site.kvctl("status").returncode == 0, what="a healthy cluster")


@pytest.mark.parametrize("number", [0, *(pytest.param(number, marks=pytest.mark.long) for number in range(1, 8))])
def test_addresses_lead_to_a_cluster_or_their_mistakes_are_named(site, number):  # noqa: F811
    Session(site("m1", "m2", "m3"), f"{SEED}/{number}").run()
