"""Days in the life of a backup of the metadata, drawn: hours pass, clocks are wrong for a while, the object store gives the errors that S3
has, its keys change, the controller is killed, and in the end its disk is lost or put back from a copy. Whatever happens:

- while the store takes objects, every change gets there, and a snapshot when one is due;
- while it lacks a change, operators are told so;
- who reads it outlasts errors that pass, and is told of others in the store's words, never of damage;
- every state that `backup.keep` promises can be had by its revision, and by its time unless doubts are told;
- a cluster that was restored from it becomes whole.

RANGEKEEPER_SEED (1) draws other sessions.
"""

import os
import random
import shutil
import time
from dataclasses import dataclass

import pytest
from conftest import Clock, Cluster, preloadable, wait_for
from s3_double import S3Double
from test_backup import create, metrics, read

pytestmark = pytest.mark.fault

SEED = int(os.environ.get("RANGEKEEPER_SEED", "1"))
HOUR = 3600
EVERY, KEEP = HOUR, 8 * HOUR
CONTROLLER = "controller-1"
ACTIONS = ("PUT", "GET", "LIST", "DELETE")
#: "Error responses" of the Amazon S3 API reference.
PASSING = [(503, "SlowDown"), (503, "ServiceUnavailable"), (500, "InternalError"), (400, "RequestTimeout"), (409, "OperationAborted")]
LASTING = [(403, "AccessDenied"), (403, "AllAccessDisabled"), (403, "AccountProblem"), (403, "InvalidObjectState"), (400, "ExpiredToken"),
           (404, "NoSuchBucket"), (301, "PermanentRedirect"), (405, "MethodNotAllowed")]
REFUSED, UNHEALTHY = 7, 5


@dataclass
class State:
    revision: int
    tables: set
    #: A true time at which it held; None when no date can tell it from others.
    time: int | None
    #: Until this true time it must be kept.
    until: float


class Session:
    def __init__(self, directory, store, seed):
        self.directory, self.store, self.random = directory, store, random.Random(seed)
        library = preloadable("stepped_clock", directory)
        self.true, self.daemons = Clock(directory / "true", library), Clock(directory / "daemons", library)
        self.keys = directory / "keys"
        self.keys_change()
        self.tables, self.states = set(), []
        #: By action: lasting errors, and those that come once.
        self.lasting, self.passing = {}, {}
        store.page = 50
        store.is_locked = self.random.random() < 0.3
        store.error = lambda action: self.lasting.get(action) or next(self.passing.get(action, iter(())), None)
        self.cluster = Cluster(directory / "cluster", "--nodes", "3", "--groups", "1", "--open", environment=self.daemons.environment | {
            "KVCONTROLLERD_BACKUP_TO": store.place(), "KVCONTROLLERD_BACKUP_CREDENTIALS": str(self.keys),
            "KVCONTROLLERD_BACKUP_SNAPSHOT_EVERY": f"{EVERY}s", "KVCONTROLLERD_BACKUP_KEEP": f"{KEEP}s"})

    @property
    def now(self):
        return time.time() + self.true.ahead

    def read(self, *words):
        return read(*words, "--credentials", self.keys, place=self.store.place(), env=self.true.environment)

    def show(self, *flags):
        shown, result = self.read("show", *flags)
        assert result.returncode == 0, f"backup show {' '.join(map(str, flags))}: {result.stderr}"
        return shown | {"tables": {table["name"] for table in shown["summary"]["tables"]}}

    def change(self):
        name = f"t{len(self.tables)}"
        create(self.cluster, name)
        self.tables.add(name)

    def pass_time(self, seconds):
        self.true.step(seconds)
        self.daemons.step(seconds)

    # What must hold

    def check_stored(self):
        def stored():
            shown = self.show()
            assert shown["tables"] == self.tables, self.cluster.json("backup", "status")
            return shown
        shown = wait_for(stored, what="the change in the backup")
        self.states.append(State(shown["revision"], shown["tables"], int(self.now) + 1, self.now + KEEP - 60))
        # The next change has a later date.
        self.pass_time(2)

    def check_told(self, words=""):
        def is_told():
            findings = [finding["text"] for finding in self.cluster.json("doctor").get("findings", []) if finding["code"] == "RK060"]
            assert any(words in text for text in findings), self.cluster.json("backup", "status")
            assert self.cluster.kvctl("backup", "status").returncode == UNHEALTHY
            return metrics(self.cluster, CONTROLLER)["kvcontroller_backup_lag_seconds"] > 0
        wait_for(is_told, what="a finding and a lag of the backup that is behind")

    def check_kept(self, count):
        promised = [state for state in self.states if self.now < state.until]
        for state in [promised[0], *self.random.choices(promised, k=count)]:
            assert self.show("--at", state.revision)["tables"] == state.tables
            if state.time:
                date = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(state.time))
                shown = self.show("--at", date)
                assert shown["tables"] == state.tables or shown.get("doubt"), f"as of {date} it has other tables, and no doubt"

    # What happens

    def hours_pass(self):
        self.pass_time(self.random.randint(EVERY + 60, 3 * EVERY))
        self.change()

        def is_young():
            status = self.cluster.json("backup", "status")
            assert abs(status["snapshotAt"] / 1000 - self.now) < EVERY, status
            return True
        wait_for(is_young, what="a snapshot that is due")

    def the_clock_is_wrong(self):
        error = self.random.choice([1, 1, 1, -1]) * self.random.choice([4 * HOUR, 2 * KEEP, 365 * 24 * HOUR])
        self.daemons.step(error)
        self.change()
        self.check_stored()
        self.daemons.step(-error)
        self.change()
        for state in self.states:
            # What docs/operate/backup.md allows.
            state.until -= KEEP / 8
            # Nothing tells a date that was too early from a true one.
            if error < 0:
                state.time = None

    def the_store_is_busy(self):
        def errors():
            return {action: iter(self.random.choices(PASSING, k=self.random.randrange(4))) for action in ACTIONS}
        self.passing = errors()
        self.show()
        self.passing = errors()
        self.change()

    def the_store_refuses(self):
        action, error = self.random.choice(ACTIONS), self.random.choice(LASTING)
        self.lasting = {action: error}
        if action == "DELETE":
            for _ in range(3):
                self.hours_pass()
                self.check_stored()
        if action in ("GET", "LIST"):
            found, result = self.read(self.random.choice(["verify", "show"]))
            assert result.returncode == REFUSED and error[1] in result.stderr and not found, f"{action} gets {error}: {result}"
        self.change()
        if action in ("PUT", "GET"):
            self.check_told(error[1])
        self.lasting = {}

    def keys_change(self):
        access, token = f"AK{self.random.getrandbits(32)}", self.random.choice([None, f"token/{self.random.getrandbits(32)}=="])
        written = self.keys.with_name("keys.new")
        written.write_text(f"[default]\naws_access_key_id = {access}\naws_secret_access_key = {self.store.secret}\n"
                           + (f"aws_session_token = {token}\n" if token else ""))
        written.rename(self.keys)
        self.store.access, self.store.token = access, token

    def the_controller_is_killed(self):
        self.change()
        self.cluster.kill(CONTROLLER)
        self.cluster.start(CONTROLLER)

    # How it ends

    def the_disk_is_put_back(self):
        data, copy = self.cluster.directory / CONTROLLER / "data", self.directory / "copy"
        self.cluster.kill(CONTROLLER)
        shutil.copytree(data, copy)
        self.cluster.start(CONTROLLER)
        for _ in range(self.random.randint(10, 20)):
            self.change()
        self.check_stored()
        self.cluster.kill(CONTROLLER)
        shutil.rmtree(data)
        copy.rename(data)
        self.cluster.start(CONTROLLER)
        refused = self.cluster.kvctl("table", "create", "other")
        assert refused.returncode != 0 and "gone back in time" in refused.stderr, refused
        assert self.show()["tables"] == self.tables

    def disks_are_lost(self):
        """That of the controller, and before it some of nodes, for which there are no others yet."""
        cluster = self.cluster
        lost = self.random.sample(["node-1", "node-2", "node-3"], self.random.choice([0, 1, 2, 2]))
        cluster.wait_until_equal()
        cluster.kill(*lost)
        if len(lost) == 2:
            wait_for(lambda: cluster.kvctl("group", "unsafe-recover", "1", "--yes", "--wait").returncode == 0, 60, "a group that is revived")
        wait_for(lambda: cluster.groups()[0]["leader"] not in (None, "", *lost), what="a leader")
        revision = cluster.json("status")["revision"]
        wait_for(lambda: self.show()["revision"] >= revision, what="everything in the backup")
        cluster.kill(CONTROLLER)
        shutil.rmtree(cluster.directory / CONTROLLER / "data")

        def restore():
            result = cluster.kvctl("metadata", "restore", "--from", self.store.place(), "--credentials", self.keys)
            assert result.returncode == 0, result.stdout + result.stderr
            return True
        wait_for(restore, what="a restore")
        cluster.start(CONTROLLER)
        for _ in lost:
            assert cluster.kvctl("playground", "add", "--spare").returncode == 0

        def is_whole():
            replicas = cluster.groups()[0]["replicas"]
            assert sum(replica["state"] == "active" and replica["node"] not in lost for replica in replicas) == 3, replicas
            return True
        wait_for(is_whole, 60, "three replicas")
        self.change()
        self.check_stored()

    def live(self, rounds):
        happenings = [self.hours_pass] * 4 + [self.the_clock_is_wrong, self.the_store_refuses] * 2 + [
            self.the_store_is_busy, self.keys_change, self.the_controller_is_killed]
        self.check_stored()
        for happening in self.random.choices(happenings, k=rounds):
            print(happening.__name__)
            happening()
            self.check_stored()
            self.check_kept(2)


@pytest.fixture
def store():
    store = S3Double()
    yield store
    store.close()


@pytest.mark.parametrize("rounds, ending", [(2, None), *(pytest.param(*one, marks=pytest.mark.long) for one in [
    (14, Session.the_disk_is_put_back), (14, Session.disks_are_lost), (1, Session.disks_are_lost)])])
@pytest.mark.rules
@pytest.mark.real_timers
def test_the_backup_keeps_its_promises_or_says_that_it_is_behind(request, tmp_path, store, rounds, ending):
    session = Session(tmp_path, store, f"{SEED}/{request.node.callspec.id}")
    try:
        session.cluster.up()
        session.live(rounds)
        if ending:
            ending(session)
    finally:
        session.cluster.kvctl("playground", "down")
