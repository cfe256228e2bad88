"""Daemons on machines of their own, with settings as people write them: see scripts/machines.py."""

import json
import os
import signal
import subprocess
import sys
import time
from contextlib import closing
from pathlib import Path

import pytest
from conftest import BINARIES, REPOSITORY, wait_for
from harness.skips import require_privileges
from machines import OPEN_CLUSTER, Machines, MachinesError

CONTROLLER = """\
name = {name}
data = /var/lib/rangekeeper/controller
[listen]
rpc = :7300
admin = :7301
[groups]
initial = 1
"""

NODE = """\
name = {name}
data = /var/lib/rangekeeper/{name}
controllers = {controllers}
[listen]
rpc = :7400
admin = :7401
"""

ROUTER = """\
name = router-1
controllers = {controllers}
[listen]
resp = :6379
admin = :7501
"""


class Site:
    """Machines with a controller on the first, as a rule, and a node on each."""

    def __init__(self, directory, names):
        os.environ.setdefault("RANGEKEEPER_BIN", str(BINARIES))
        self.machines = Machines(directory, names)
        for machine in self.machines.machines.values():
            machine.environment |= OPEN_CLUSTER
        self.daemons = {}
        self.controllers = "m1:7300"
        #: Where programs are that are not today's.
        self.programs = {}

    def __getitem__(self, name):
        return self.machines[name]

    def start(self, machine, program, settings):
        """Starts a daemon from a settings file; `settings` is None where the file stands already."""
        path = f"/etc/rangekeeper/{program}.ini"
        if settings is not None:
            self[machine].write(path, settings)
        self.daemons[machine, program] = self[machine].start(
            self.programs.get(program, program), "--config", path, log=program)

    def stop(self, machine, program):
        daemon = self.daemons.pop((machine, program))
        daemon.send_signal(signal.SIGTERM)
        daemon.wait(timeout=30)

    def start_all(self):
        self.start("m1", "kvcontrollerd", CONTROLLER.format(name="controller-1"))
        for number, name in enumerate(self.machines.machines, 1):
            self.start(name, "kvnode", NODE.format(
                name=f"node-{number}", controllers=self.controllers))
        self.start("m1", "kvrouter", ROUTER.format(controllers=self.controllers))

    def log(self, machine, program):
        return self[machine].log(program).read_text()

    def kvctl(self, *arguments, machine="m1"):
        return self[machine].run("kvctl", *arguments, "--controllers", self.controllers)

    def json(self, *arguments, machine="m1"):
        return json.loads(self.kvctl(*arguments, "-o", "json", machine=machine).stdout or "{}")

    def redis(self, *command, machine="m1", host="m1"):
        return self[machine].run("redis-cli", "-h", host, *command).stdout.strip()

    def rpc(self):
        return {node["name"]: node["rpc"] for node in self.json("status").get("nodes", [])}

    def wait_until_served(self, seconds=30):
        def is_served():
            created = self.redis("KV.CREATE", "t", "IFMISSING")
            assert created == "OK", created + self.kvctl("doctor").stdout
            written = self.redis("HSET", "t", "k", str(time.monotonic()))
            assert written in ("0", "1"), written + self.kvctl("doctor").stdout
            return True
        wait_for(is_served, seconds, "a write")
        wait_for(lambda: self.kvctl("status").returncode == 0, seconds, "a healthy cluster")

    def close(self):
        for machine, program in list(self.daemons):
            self.stop(machine, program)
        self.machines.close()


@pytest.fixture
def site(tmp_path):
    """Makes one site; all of it ends with the test."""
    sites = []

    def make(*names):
        require_privileges()
        sites.append(Site(tmp_path / "site", names))
        return sites[0]

    yield make
    for one in sites:
        one.close()


def test_a_network_that_is_in_use_is_refused(tmp_path):
    require_privileges()
    first = Machines(tmp_path / "first", ["m1"], network="10.176.0")
    with closing(first), pytest.raises(MachinesError, match="in use"):
        Machines(tmp_path / "second", ["m1"], network="10.176.0").close()


def test_machines_that_have_ended_take_nobody_along(site):
    """After a restart of the real machine their numbers are those of other processes."""
    site = site("m1")
    directory, stranger = site.machines.directory, site["m1"].holder
    state = directory / "machines.json"
    saved = json.loads(state.read_text())
    saved["switch"][1] = saved["machines"]["m1"]["holder"][1] = "another birth"
    state.write_text(json.dumps(saved))
    script = [sys.executable, REPOSITORY / "scripts/machines.py"]
    started = subprocess.run([*script, "run", directory, "m1", "true"], check=False,
                             capture_output=True, text=True)
    assert started.returncode == 1 and "m1 has ended" in started.stderr
    assert subprocess.run([*script, "down", directory], check=False).returncode == 0
    assert stranger.is_there and not state.exists()


def test_a_relative_path_leads_to_the_files_of_the_machine(site):
    """Programs begin in its root, not in that of the real one."""
    machine = site("m1")["m1"]
    machine.write("/srv/there", "x")
    assert machine.call("cat", "srv/there") == "x"


def without_ipv6(site):
    for machine in site.machines.machines.values():
        machine.call("sh", "-c", "echo 1 > /proc/sys/net/ipv6/conf/all/disable_ipv6")


def without_ipv4(site):
    for machine in site.machines.machines.values():
        machine.call("ip", "-4", "addr", "flush", "dev", "eth0")


@pytest.mark.parametrize("change, hosts", [
    (lambda site: None, ["10.0.0.{}", "[fd00::{}]"]), (without_ipv6, ["10.0.0.{}"]),
    (without_ipv4, ["[fd00::{}]"])], ids=["both families", "IPv4 only", "IPv6 only"])
def test_three_machines_that_listen_on_every_interface(site, change, hosts):
    """Each tells the others where it is reached, also from the machine of the controller, whose own name
    leads to 127.0.1.1 there."""
    site = site("m1", "m2", "m3")
    change(site)
    site.start_all()
    site.wait_until_served()
    found = site.rpc()
    for number in (1, 2, 3):
        assert found[f"node-{number}"] in [f"{host.format(number)}:7400" for host in hosts], found
    status = site.json("status")
    addresses = [one["admin"] for one in status["nodes"] + status["routers"]]
    addresses += [one["resp"] for one in status["routers"]]
    assert len(addresses) == 5
    for address in addresses:
        assert address.startswith(tuple(host.partition("{")[0] for host in hosts)), addresses
    assert site.redis("HGET", "t", "k", machine="m3", host=hosts[0].format(1).strip("[]"))


def test_daemons_join_a_closed_cluster_by_one_command_each(site):
    """Also the first ones: none of them is on a machine whose controller's files it may read."""
    site = site("m1", "m2", "m3")
    for machine in site.machines.machines.values():
        machine.environment.clear()
    site["m1"].environment["KVCTL_IDENTITY"] = "/var/lib/rangekeeper/controller/security"
    site.start("m1", "kvcontrollerd", CONTROLLER.format(name="controller-1") + "[security]\nmode = require\n")

    def join(machine, program, role, settings):
        token = wait_for(lambda: site.kvctl("join-token", "create", "--role", role).stdout, what="a join token")
        path = f"/etc/rangekeeper/{role}.token"
        site[machine].write(path, token)
        site.start(machine, program, f"{settings}[join]\ntoken = {path}\n")

    for number, name in enumerate(site.machines.machines, 1):
        join(name, "kvnode", "node", NODE.format(name=f"node-{number}", controllers=site.controllers))
    join("m1", "kvrouter", "router", ROUTER.format(controllers=site.controllers)
         + "[security]\ndir = /var/lib/rangekeeper/router\n")
    wait_for(lambda: site.kvctl("status").returncode == 0, what="a healthy cluster")

    def good():
        return {one["name"] for one in site.json("certs", "list")["certificates"] if one["state"] == "good"}
    wait_for(lambda: good() == {"node-1", "node-2", "node-3", "router-1"}, what="certificates of all")
    assert "kvctl user login" in site.kvctl("node", "list", machine="m2").stderr


@pytest.mark.parametrize("program", ["kvcontrollerd", "kvnode"])
@pytest.mark.extended_cases("kvnode")
def test_released_daemons_beside_todays(site, latest_release, program):
    """During an upgrade in either order: whichever side is today's knows where the nodes are."""
    site = site("m1", "m2", "m3")
    site.controllers = f"{site['m1'].ipv4}:7300"
    # What is upgraded was founded before.
    site.programs = {"kvcontrollerd": latest_release / "programs/kvcontrollerd"}
    site.start("m1", "kvcontrollerd", CONTROLLER.format(name="controller-1"))
    wait_for(lambda: any(one["acting"] for one in site.json("status").get("controllers", [])), what="the cluster")
    site.stop("m1", "kvcontrollerd")
    site.programs = {program: latest_release / "programs" / program}
    site.start_all()
    site.wait_until_served()
    assert site.rpc() == {f"node-{number}": f"10.0.0.{number}:7400" for number in (1, 2, 3)}


def test_localhost_with_two_addresses(site):
    """Debian's localhost is ::1 first, and the controller listens on 127.0.0.1 alone."""
    site = site("m1")
    site.controllers = "localhost:7300"
    site.start("m1", "kvcontrollerd", CONTROLLER.format(name="controller-1").replace(
        "rpc = :7300", "rpc = 127.0.0.1:7300") + "[replicas]\ndefault = 1\n")
    site.start("m1", "kvnode", NODE.format(name="node-1", controllers=site.controllers))
    site.start("m1", "kvrouter", ROUTER.format(controllers=site.controllers))
    site.wait_until_served()


def test_only_daemons_tell_a_controller_where_it_is(site):
    """A tool may come through a tunnel; a router needs the nodes beside the controller."""
    site = site("m1", "m2")
    site.start("m1", "kvcontrollerd", CONTROLLER.format(name="controller-1"))
    site.start("m1", "kvnode", NODE.format(name="node-1", controllers=site.controllers))
    wait_for(lambda: site.rpc(), what="the node")
    assert site.json("status", machine="m2")["nodes"]
    time.sleep(0.5)
    assert site.rpc() == {"node-1": "127.0.0.1:7400"}
    site.start("m2", "kvrouter", ROUTER.format(controllers=site.controllers))
    wait_for(lambda: site.rpc()["node-1"] in ("10.0.0.1:7400", "[fd00::1]:7400"),
             what="an address for others")


def test_a_node_comes_back_with_another_address(site):
    site = site("m1", "m2", "m3")
    site.start_all()
    site.wait_until_served()
    site.stop("m3", "kvnode")
    site["m3"].renumber(33)
    site.machines.name_all()
    site.start("m3", "kvnode", None)
    wait_for(lambda: site.rpc()["node-3"] in ("10.0.0.33:7400", "[fd00::21]:7400"),
             what="the new address")
    site.wait_until_served()


@pytest.mark.extended
def test_all_machines_come_back_with_other_numbers(site):
    """Three controllers, in whose settings stand numbers."""
    site = site("m1", "m2", "m3")

    def start_all():
        peers = [f"controller-{number}={machine.ipv4}:7300"
                 for number, machine in enumerate(site.machines.machines.values(), 1)]
        site.controllers = ",".join(peer.partition("=")[2] for peer in peers)
        for number, name in enumerate(site.machines.machines, 1):
            site.start(name, "kvcontrollerd", f"peers = {', '.join(peers)}\n" + CONTROLLER.format(
                name=f"controller-{number}"))
            site.start(name, "kvnode", NODE.format(
                name=f"node-{number}", controllers=site.controllers))
        site.start("m1", "kvrouter", ROUTER.format(controllers=site.controllers))

    start_all()
    site.wait_until_served()
    for machine, program in list(site.daemons):
        site.stop(machine, program)
    # Each has the number of another one, but for the last.
    for name, number in (("m3", 30), ("m2", 3), ("m1", 2)):
        site[name].renumber(number)
    site.machines.name_all()
    start_all()
    site.wait_until_served(60)
    listed = {one["name"]: one["rpc"] for one in site.json("controller", "list")["controllers"]}
    assert listed == {"controller-1": "10.0.0.2:7300", "controller-2": "10.0.0.3:7300",
                      "controller-3": "10.0.0.30:7300"}


@pytest.mark.extended
def test_a_machine_that_was_cut_off_is_back_soon(site):
    """TCP alone sends again after ever longer pauses: nearly 6 s after a cut of 7 s, and 47 s after one of a minute."""
    site = site("m1", "m2", "m3")
    site.start_all()
    site.wait_until_served()

    def is_up():
        states = {node["name"]: node["state"] for node in site.json("status").get("nodes", [])}
        return states.get("node-3") == "up"
    site.machines.cut_off("m3")
    time.sleep(7)
    assert not is_up()
    site.machines.cut_off("m3", False)
    wait_for(is_up, seconds=4, what="node-3")
    site.wait_until_served()


def test_names_are_found_without_the_first_name_server(site):
    """The system asks each server for 5 s, and tries to connect take less."""
    site = site("m1", "m2", "m3")
    server = "/srv/name_server.py"
    site["m2"].write(server, Path(__file__).with_name("name_server.py").read_bytes())
    site["m2"].start("python3", server, f"c1.example={site['m1'].ipv4}")
    site["m3"].block("udp dport 53")
    site["m1"].write("/etc/resolv.conf", f"nameserver {site['m3'].ipv4}\nnameserver {site['m2'].ipv4}\n")
    site.start("m1", "kvcontrollerd", CONTROLLER.format(name="controller-1"))
    site.start("m1", "kvnode", NODE.format(name="node-1", controllers="c1.example:7300"))
    wait_for(lambda: site.rpc(), seconds=15, what="the node")


def test_a_start_waits_for_the_address_to_listen_on(site):
    """As at boot, before all interfaces are up."""
    site = site("m1")
    settings = NODE.format(name="node-1", controllers="m1:7300").replace("rpc = :", "rpc = 10.0.0.9:")
    site.start("m1", "kvnode", settings)
    reason = "cannot start yet: listen on 10.0.0.9:7400: the address is not assigned to this machine"
    wait_for(lambda: reason in site.log("m1", "kvnode"), what="the reason in the log")
    site["m1"].call("ip", "addr", "add", "10.0.0.9/24", "dev", "eth0")
    wait_for(lambda: '"event":"started"' in site.log("m1", "kvnode"), seconds=10, what="the node")


def test_a_node_that_only_its_own_machine_reaches_is_refused(site):
    site = site("m1", "m2")
    site.start("m1", "kvcontrollerd", CONTROLLER.format(name="controller-1"))
    site.start("m1", "kvnode", NODE.format(name="node-1", controllers=site.controllers))
    wait_for(lambda: site.rpc(), what="the first node")
    # As it comes from the package, but for the controllers.
    site.start("m2", "kvnode", NODE.format(
        name="node-2", controllers=site.controllers).replace("rpc = :7400", ""))
    reason = ("node node-2 is at 127.0.0.1:7400, which is reachable only from its own machine, and node-1 is on "
              "another one; listen on an external address: listen.rpc = :7400")
    wait_for(lambda: reason in site.log("m2", "kvnode"), what="the reason in the node's log")
    assert reason in site.kvctl("cluster", "why").stdout
    assert list(site.rpc()) == ["node-1"]
    wait_for(lambda: reason in site["m2"].run("curl", "-s", "127.0.0.1:7401/readyz").stdout,
             what="the reason on the node's page")


@pytest.mark.extended
def test_a_node_that_others_do_not_reach_is_a_finding(site):
    site = site("m1", "m2", "m3")
    site["m2"].block("tcp dport 7400")
    site.start_all()

    def finding():
        findings = site.json("doctor").get("findings", [])
        return [one["text"] for one in findings if one["code"] == "RK026"]

    found = wait_for(finding, what="the finding")
    assert f"node-2 at {site.rpc()['node-2']}" in found[0], found
    site["m2"].block()
    site.wait_until_served()
    assert not finding()


def test_a_router_without_controllers_says_so(site):
    site = site("m1")
    site.start("m1", "kvrouter", ROUTER.format(controllers="m1:7300"))
    wait_for(lambda: "controller_lost" in site.log("m1", "kvrouter"),
             what="the reason in the router's log")
    assert "m1:7300" in site.log("m1", "kvrouter")
    answer = site["m1"].run("curl", "-s", "-w", "%{http_code}", "127.0.0.1:7501/readyz").stdout
    assert answer.endswith("503") and "no controller has answered" in answer, answer


@pytest.mark.extended
def test_a_controller_with_etcd_and_without_a_host_is_a_finding(site):
    site = site("m1", "m2")
    site.controllers = "m1:7300,m2:7300"
    site.daemons["m1", "etcd"] = site["m1"].start(
        "etcd", "--data-dir", "/var/lib/etcd-of-test", "--listen-client-urls", "http://0.0.0.0:2379",
        "--advertise-client-urls", "http://m1:2379", log="etcd")

    def start(machine, announcement):
        site.start(machine, "kvcontrollerd", f"metadata = etcd\netcd.endpoints = http://m1:2379\n{announcement}\n"
                   + CONTROLLER.format(name=f"controller-{machine}"))

    def findings(controllers):
        wait_for(lambda: [one["rpc"] for one in site.json("status").get("controllers", [])] == controllers, what=controllers)
        return [one["text"] for one in site.json("doctor")["findings"] if one["code"] == "RK002"]
    start("m1", "announce.rpc = m1:7300")
    assert findings(["m1:7300"]) == []
    start("m2", "")
    assert findings(["m1:7300", "[::]:7300"]) == [
        "controller controller-m2 announces [::]:7300, which other machines cannot reach"]
    site.stop("m2", "kvcontrollerd")
    start("m2", "announce.rpc = m2:7300")
    assert findings(["m1:7300", "m2:7300"]) == []
