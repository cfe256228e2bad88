"""Disasters, and the ways out that the runbooks give. Before each an operator works with what the cluster has, at last while nodes are
away and without waiting, so that it strikes in the middle of drawn operations. Behind each the same must hold: every operation ends,
doctor finds nothing, no node is held that nobody holds, and the tables are the right ones, with all their records.

RANGEKEEPER_SEED (1) draws other work, and another order.
"""

import itertools
import json
import os
import random
import re
import shlex
import shutil

import pytest
from conftest import Cluster, free_port_base, wait_for
from metadata_copies import lose_copies

pytestmark = [pytest.mark.fault, pytest.mark.long]

SEED = int(os.environ.get("RANGEKEEPER_SEED", "1"))
CONTROLLERS = ("controller-1", "controller-2", "controller-3")
KEYS = "aejmqw"
REFUSED = 7
#: How many nodes of a group are away before a disaster. Without a majority most is left half done.
ABSENCES = [0, 1, 2, 2, 2]
#: For whatever has to come, on a machine that has much else to do.
PATIENCE = 60


def answer(command, table, **arguments):
    """Repeats a client's command until it is served."""
    return wait_for(lambda: [command(table, **arguments)], PATIENCE, f"an answer of {table}")[0]


class Site(Cluster):
    """A cluster, and what its operator knows of it."""

    def __init__(self, directory, source):
        self.backup = directory.with_name("backup")
        super().__init__(directory, "--controllers", "3", "--nodes", "6", "--backup-to", self.backup,
                         environment={"KVCONTROLLERD_NODE_DOWN_AFTER": "2s"})
        self.source = source
        self.names = (f"table-{number}" for number in itertools.count(1))
        #: Records of the tables that have to be there.
        self.tables = {}
        #: Tables that may be there: nobody heard how their creation or their drop ended.
        self.unsure = set()
        #: What a restore said.
        self.findings = []
        self.away = []
        #: Tables of which records were on their way lately, and those of which they may have gone with lost nodes.
        self.moved, self.may_lack = set(), set()

    def attempt(self, *words):
        result = self.kvctl(*words)
        print(f"{result.returncode}: kvctl {shlex.join(map(str, words))} {result.stderr[:300].strip()}")
        return result

    def insist(self, *words):
        """Repeats a step of a runbook until it is taken."""
        def taken():
            result = self.attempt(*words)
            assert result.returncode == 0, result.stderr + result.stdout
            return result
        return wait_for(taken, PATIENCE, f"kvctl {words}")

    def nodes(self):
        return {node["name"]: node for node in self.json("node", "list")["nodes"]}

    def operations(self, *flags):
        return self.json("ops", "list", *flags)["operations"]

    # Work

    def create(self, *flags):
        name = next(self.names)
        form = self.source.choice([[], ["--split", "m"], ["--split", "e", "--split", "q"], ["--partition", "hash", "--vranges", "4"]])
        if self.attempt("table", "create", name, *form, *flags).returncode == 0:
            self.tables[name] = {}
        else:
            self.unsure.add(name)

    def drop(self, *flags):
        name = self.source.choice(sorted(self.tables))
        code = self.attempt("table", "drop", name, "--yes", *flags).returncode
        if code != REFUSED:
            del self.tables[name]
        if code not in (0, REFUSED):
            self.unsure.add(name)

    def operate(self, kind, *flags):
        """Whether the cluster takes a drawn operation. Most are paused: with so few records they would be over at once."""
        shard = self.source.choice(self.json("shard", "list")["shards"])
        group = self.source.choice(self.groups())
        node = self.source.choice(group["replicas"])["node"]
        words = {"split": ["split", shard["table"], "--at", self.source.choice(KEYS)], "move": ["shard", "move", shard["id"]],
                 "merge": ["shard", "merge", shard["id"]], "drain": ["node", "drain", node], "replace": ["replace", node],
                 "transfer": ["group", "transfer-leader", group["id"], node]}[kind]
        begun = self.attempt(*words, "--no-wait", "-o", "json", *flags)
        if kind in ("split", "move", "merge") and begun.returncode != REFUSED:
            self.moved.add(shard["table"])
        if begun.returncode == 0 and self.source.random() < 0.7:
            self.attempt("ops", "pause", json.loads(begun.stdout)["id"], *flags)
        return begun.returncode != REFUSED

    def work(self, absences):
        """Tables and records in good times; then a step of every kind, while so many nodes of a group are away. Returns all of that group."""
        while len(self.tables) < 4:
            self.create()
        with self.redis() as client:
            for table, records in self.tables.items():
                records |= {key: str(self.source.random()) for key in self.source.sample(KEYS, 4)}
                answer(client.hset, table, mapping=records)
        self.wait_until_equal(PATIENCE)
        self.insist("backup", "now")
        holders = [replica["node"] for replica in self.source.choice(self.groups())["replicas"]]
        self.away = self.source.sample(holders, absences)
        print("away:", self.away)
        self.kill(*self.away)
        # What needs those nodes gets no answer.
        hurry = ("--request-timeout", "1s")
        steps = ["create", "drop", "drop", "split", "move", "merge", "drain", "replace", "transfer"]
        for step in self.source.sample(steps, len(steps)):
            if step in ("create", "drop"):
                getattr(self, step)(*hurry)
            elif not self.operate(step, *hurry):
                self.operate(step, *hurry)
        return holders

    def bring_back(self):
        """Does not wait for a cluster that serves."""
        while self.away:
            self.insist("playground", "start", self.away.pop(), "--timeout", "500ms")

    def have_voters_all(self):
        for group in self.groups():
            voters = [replica for replica in group["replicas"] if replica["role"] != "learner"]
            assert group["leader"] and all(one["state"] == "active" and one["lag"] == 0 for one in voters), str(group)
        return True

    def wipe(self, *names):
        for name in names:
            shutil.rmtree(self.directory / name / "data")

    # What must hold

    def check(self):
        wait_for(self.has_ended_all, PATIENCE, "the end of all operations")
        self.check_nodes()
        self.check_tables()
        wait_for(self.is_healthy, PATIENCE, "a doctor who finds nothing")

    def has_ended_all(self):
        assert self.kvctl("ops", "list").returncode == 0
        under_way = self.operations("--open")
        for operation in under_way:
            if operation["paused"]:
                self.attempt("ops", "resume", operation["id"], "--no-wait")
        assert not under_way, str(under_way)
        return True

    def is_healthy(self):
        result = self.kvctl("doctor", "-o", "json")
        assert result.stdout and not json.loads(result.stdout)["findings"], result.stdout + result.stderr
        return True

    def check_nodes(self):
        """A node that was emptied is held until the operator takes it back, and no other is."""
        for name, node in self.nodes().items():
            if node["state"] == "draining":
                own = [one for one in self.operations() if one.get("from") == name and "parent" not in one
                       and one["kind"] in ("drain", "replaceNode")]
                assert own and max(own, key=lambda one: one["id"])["step"] == "done", f"{name} is draining, and nothing drains it: {own}"
                self.insist("node", "drain", name, "--end")

    def check_tables(self):
        def settled():
            states = {table["name"]: table["state"] for table in self.json("table", "list")["tables"]}
            assert set(states.values()) == {"active"}, states
            return states
        for name in sorted(wait_for(settled, PATIENCE, "tables that are made or gone").keys() - self.tables.keys()):
            is_said = any(re.search(rf"\b{name}\b", text) and "dropped" in text for text in self.findings)
            assert name in self.unsure or is_said, f"{name} was dropped, and is back without a word: {self.findings}"
            self.insist("table", "drop", name, "--yes")
        self.unsure, self.findings = set(), []
        with self.redis(decode_responses=True) as client:
            for table, records in self.tables.items():
                self.insist("table", "describe", table)
                found = answer(client.hgetall, table)
                assert found == records or table in self.may_lack and found.items() < records.items(), (table, found, records)
                self.tables[table] = found
        self.moved, self.may_lack = set(), set()


def lose_metadata(site, *command):
    """Runbooks/restore.md"""
    site.wipe(*CONTROLLERS)
    site.bring_back()

    def lacks():
        found = site.json(*command, "--dry-run")
        assert not found["unconfirmed"], found
        assert not any(one["kind"] in ("refused", "silent") or re.search("repeat|retry", one["text"]) for one in found["findings"]), found
        return [any(one["kind"] == "incomplete" for one in found["findings"])]
    # All nodes answer: what is missing now does not come by waiting.
    flags = ["--incomplete"] if wait_for(lacks, PATIENCE, "nodes that know their groups")[0] else []
    site.findings = [one["text"] for one in json.loads(site.insist(*command, *flags, "-o", "json").stdout)["findings"]]
    print(*site.findings, sep="\n")
    for name in CONTROLLERS:
        site.insist("playground", "start", name, "--timeout", "500ms")


def lose_metadata_with_a_backup(site):
    site.work(site.source.choice(ABSENCES))
    if site.source.random() < 0.8:
        site.insist("backup", "now")
    site.kill(*CONTROLLERS)
    lose_metadata(site, "metadata", "restore", "--from", site.backup)


def lose_metadata_and_its_backup(site):
    site.work(site.source.choice(ABSENCES))
    site.kill(*CONTROLLERS)
    shutil.rmtree(site.backup)
    if site.source.random() < 0.5:
        lose_copies(site)
    lose_metadata(site, "metadata", "recover")


def lose_a_majority(site):
    site.work(site.source.choice(ABSENCES))
    site.bring_back()
    wait_for(site.have_voters_all, PATIENCE, "voters without lag")
    holders = [replica["node"] for replica in site.source.choice(site.groups())["replicas"]]
    lose_nodes(site, site.source.sample(holders, 2))


def lose_all_but_one_that_lags(site):
    holders = site.work(1)
    lose_nodes(site, [name for name in holders if name not in site.away])
    # Runbooks/RK014.md: a new replica that was catching up may have more than the one that lagged.
    for finding in json.loads(site.kvctl("doctor", "-o", "json").stdout)["findings"]:
        if finding["code"] == "RK014":
            site.insist("group", "release", finding["advice"].split()[-1], "--yes")


def lose_nodes(site, lost):
    """Runbooks/lose-a-quorum.md; the new machines have the names of the lost ones."""
    print("lost:", lost)
    site.may_lack = site.moved
    site.kill(*lost)
    site.wipe(*lost)
    site.bring_back()
    wait_for(lambda: all(site.nodes()[name]["state"] == "down" for name in lost), PATIENCE, "nodes that are down")

    def led():
        leaderless = [group["id"] for group in site.groups() if not group["leader"]]
        said = [site.attempt("group", "unsafe-recover", group, "--yes", "--no-wait").stderr for group in leaderless]
        assert not leaderless, said
        return True
    wait_for(led, PATIENCE, "a leader for every group")
    for name in lost:
        site.insist("playground", "start", name)

    def forgotten():
        site.has_ended_all()
        former = {name: node["replicas"] for name, node in site.nodes().items() if "~" in name}
        said = [site.attempt(*(["replace", name, "--no-wait"] if replicas else ["node", "remove", name, "--yes"])).stderr
                for name, replicas in former.items()]
        assert not former, said
        return True
    wait_for(forgotten, PATIENCE, "the removal of the lost nodes")


def change_all_addresses(site):
    """docs/reference/network.md: the new ones go into the settings of all daemons, which a playground makes of its first port."""
    site.work(site.source.choice(ABSENCES))
    site.kill(*(name for name in site.daemons if name not in site.away))
    site.away = []
    file = site.directory / "playground-state.json"
    state = json.loads(file.read_text())
    while state["plan"]["portBase"] == site.port_base:
        site.port_base = free_port_base()
    state["plan"]["portBase"] = site.port_base
    file.write_text(json.dumps(state))
    site.up()


DISASTERS = [lose_metadata_with_a_backup, lose_metadata_and_its_backup, lose_a_majority, lose_all_but_one_that_lags, change_all_addresses]


def running_site(tmp_path):
    site = Site(tmp_path / "cluster", random.Random(SEED))
    try:
        site.up()
        site.wait_until_risen(PATIENCE)
        yield site
    finally:
        site.kvctl("playground", "down")


@pytest.fixture
def site(tmp_path):
    yield from running_site(tmp_path)


def test_the_runbooks_lead_out_of_every_disaster(site):
    for disaster in site.source.sample(2 * DISASTERS, 2 * len(DISASTERS)):
        print(f"--- seed {SEED}: {disaster.__name__}")
        disaster(site)
        site.check()
