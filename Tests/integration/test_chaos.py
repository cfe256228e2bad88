"""Two faults at once, again and again, while clients write, read, delete and compare records and change collections, and
an operator has shards and replicas moved, leaders changed, tables and databases backed up and restored.

Of each round everything is checked once the cluster is whole again. `make chaos MINUTES=60 SEED=7` has rounds for so long;
without a time there is one short round. Each round has a seed of its own, which leads to that of the next one, so a round
that fails is the first one of the command that it prints.
"""

import asyncio
import json
import os
import random
import threading
import time
from collections import Counter, defaultdict
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from datetime import UTC, datetime
from functools import cache
from itertools import chain, pairwise
from math import nan
from pathlib import Path

import pytest
from ballast import Ballast
from collection_clients import DATABASES, Collections, create_sharded_database
from conftest import Clock, Cluster, StallableCluster, fill_up, is_alive, preloadable, wait_for
from failover import Prober
from harness.skips import is_privileged
from ledger import Bookkeeper, Comparer, Ledger
from mixed_levels import EVENTUAL, LED, STRICT, MixedLevels, shard_operation
from name_workload import Names
from redis import Redis
from redis.backoff import NoBackoff
from redis.retry import Retry
from tallies import Tallies
from test_disk_faults import flip_byte
from test_faults import NetworkHarm, seed_of, wait_for_progress
from test_metadata_chaos import (
    ENDS,
    ENVIRONMENT,
    ChaosCluster,
    Operator,
    light_traffic,
    wait_for_doctor,
    wait_for_ends,
)
from test_newer_formats import Log
from test_older_disks import empty, older_disk
from test_partition_chaos import ChaosNetwork
from test_partitions import PORT
from workload import Workload

pytestmark = [pytest.mark.fault, pytest.mark.filterwarnings("error::pytest.PytestUnhandledThreadExceptionWarning")]

#: What right commands may be told while there are faults, by redis-py's class and the first words. Any other error says that
#: the command was wrong. Whether a command was applied is judged by what is read afterwards.
PASSING = ("ResponseError: UNAVAILABLE", "ResponseError: UNKNOWN", "TryAgainError")
#: These tell of the state of names: RENAME of nothing, and a deadline for a table.
OF_NAMES = ("ResponseError: no such key", "ResponseError: WRONGTYPE")
#: By how many seconds wall clocks are wrong at most.
SHIFT = 2
#: For how long rounds are begun.
MINUTES = float(os.environ.get("CHAOS_MINUTES", "0"))
#: Seconds: how far back the backup goes, and how old a moment to restore is at most when a round begins. Changes are put
#: together after ten minutes.
KEPT, RESTORED = 1_200, 780
#: Pairs of faults in a round, and answers that clients must get in it: a run without traffic proves nothing.
PAIRS, ANSWERS = 3, 2_000
#: Counts by itself, whatever the faults are.
NO_MAJORITY = "a group without majority"
#: Tables of whose writes it is known how long none was taken, and what their rows begin with.
PROBED = {"": ("probed-1", "probed-2"), "no leader: ": ("probed-3",)}
#: After two of them, within one round, the records of a group may be gone for good.
LOSSES = ("node wiped", "disk rots", "disk put back")
#: The numbers under which databases are restored.
SPARE_DATABASES = range(len(DATABASES), 16)


class Battered(StallableCluster):
    """Every daemon has a clock of its own, and the data is backed up."""

    #: Faults that it cannot have.
    WITHOUT = ()

    def running(self):
        """The body of a fixture."""
        self.prepare(*(preloadable(name, self.directory.parent) for name in ("stalled_disk", "stepped_clock")))
        try:
            self.up()
            yield self
        finally:
            self.unstall()
            self.down()

    def prepare(self, disk_library, clock_library):
        self.clock = cache(lambda name: Clock(self.directory.with_name(f"clock-{name}"), clock_library))
        self.control, backup = self.directory.with_name("stalled"), str(self.directory.with_name("backup"))
        self.environment = ENVIRONMENT | {
            "KVNODE_DATA_BACKUP_TO": backup, "KVCONTROLLERD_DATA_BACKUP_TO": backup,
            # Whoever was away for long needs a snapshot.
            "KVNODE_LOG_CHECKPOINT": "1MiB", "KVNODE_LOG_RETAIN": "0", "KVNODE_LOG_SPILL": "2MiB",
            # With the ballast, a copy still takes seconds.
            "KVNODE_COPY_RATE": "512KiB",
            "LD_PRELOAD": f"{disk_library}:{clock_library}", "STALL_CONTROL": str(self.control),
            "CLOCK_STEPS": str(self.clock("true").path)}

    def groups(self):
        """Those with a leader."""
        return [group for group in super().groups() if not group.get("leaderless")]

    def unled(self):
        """Those of tables without one."""
        return [group for group in super().groups() if group.get("leaderless")]

    def create_unled(self, table):
        wanted = ("--consistency", "quorum", "--vranges", "4")
        assert self.kvctl("table", "create", table, *wanted).returncode == 0


class BatteredNetwork(ChaosNetwork, Battered):
    """Every daemon has a machine of its own too, and every node a small disk."""

    HOSTS = ChaosNetwork.HOSTS | {"router-2": 22}

    def command(self, name):
        return ["env", f"CLOCK_STEPS={self.clock(name).path}", *super().command(name)]

    def routers(self):
        return [(f"{self.net}.{self.HOSTS[name]}", PORT) for name in self.named("router")]


class BatteredPlayground(ChaosCluster, Battered):
    """For users who may make no networks and mount nothing."""

    WITHOUT = ("node cut off", "disk full")

    def __init__(self, directory):
        Cluster.__init__(self, directory, "--controllers", "3", "--nodes", "6", "--spares", "2", "--routers", "2")
        #: One `kvctl playground` works on it at a time.
        self.turn = threading.Lock()

    def named(self, kind):
        return sorted(name for name in self.daemons if name.startswith(f"{kind}-"))

    def start(self, name):
        with self.turn:
            # It fails where the daemon has to wait for others that are away. The daemon runs all the same.
            self.kvctl("playground", "start", name, env={"CLOCK_STEPS": str(self.clock(name).path)})

    def routers(self):
        return [("127.0.0.1", int(router["resp"].rpartition(":")[2])) for router in self.info["routers"]]

    def down(self):
        self.kvctl("playground", "down")


@pytest.fixture
def cluster(tmp_path, small_disk):
    directory = tmp_path / "cluster"
    if is_privileged():
        cluster = BatteredNetwork(directory)
        for name in cluster.named("node"):
            (directory / name).mkdir(parents=True)
            small_disk(directory / name, "1g")
    else:
        cluster = BatteredPlayground(directory)
    yield from cluster.running()


class Chaos(NetworkHarm):
    """Faults by name. Each meets one daemon, takes some seconds, and leaves it as it was."""

    def __init__(self, *arguments):
        super().__init__(*arguments)
        faults = {
            "node killed": lambda victim: self.kill(victim, 0.1, 1, 4),
            "node frozen": lambda victim: self.freeze(victim, 0.1, 0.5, 1.5, 4),
            "node cut off": self.cut_off, "node wiped": self.wipe, "clock wrong": self.shift_clock,
            "disk rots": self.rot, "disk slow": self.stall, "disk full": self.fill,
            "disk put back": self.put_back,
            "router killed": lambda victim: self.kill(victim, 0.1, 1),
            "controller killed": lambda victim: self.kill(victim, 0.3, 1.5, 4),
            "controller frozen": lambda victim: self.freeze(victim, 0.3, 1.5, 4)}
        self.faults = {name: do for name, do in faults.items() if name not in self.cluster.WITHOUT}

    def draw(self):
        """Pairs of faults, each but once: a node that was wiped has to be replaced before the next one is."""
        left_out = self.generator.sample(LOSSES, len(LOSSES) - 1)
        names = self.generator.sample([name for name in self.faults if name not in left_out], 2 * PAIRS)
        return list(zip(names[::2], names[1::2], strict=True))

    def victims(self, names, spared=()):
        found = []
        for name in names:
            kind = name.partition(" ")[0]
            found.append(self.victim(kind if kind in ("router", "controller") else "node", [*found, *spared]))
        return found

    def meet(self, names, victims):
        """Faults at once, from their begin to their end: (fault, begin, end)."""
        def do(name, victim, seed):
            start = time.monotonic()
            Chaos(self.cluster, random.Random(seed)).faults[name](victim)
            return name, start, time.monotonic()

        print(" and ".join(f"{name}: {victim}" for name, victim in zip(names, victims, strict=True)), flush=True)
        seeds = [self.generator.random() for _ in names]
        with ThreadPoolExecutor() as pool:
            return list(pool.map(do, names, victims, seeds))

    def victim(self, kind, taken):
        """Mostly one that leads."""
        leading = {"node": lambda: [group["leader"] for group in self.cluster.groups() if group["leader"]],
                   "controller": lambda: [self.cluster.acting()], "router": list}[kind]()
        leading = [name for name in leading if name and name not in taken]
        others = [name for name in self.cluster.named(kind) if name not in taken]
        return self.generator.choice(leading if leading and self.generator.random() < 0.7 else others)

    def wipe(self, victim):
        self.cluster.kill(victim)
        empty(self.cluster.directory / victim)
        self.cluster.start(victim)

    def put_back(self, victim):
        with older_disk(self.cluster, victim):
            self.wait(0.1, 1, 4)
        # Nothing guards a leader's last writes from such a voter: docs/internals/replication.md, "Disk rollback".
        wait_for(lambda: all(group["leader"] not in (None, victim) for group in self.cluster.groups()), 60, "other leaders")
        self.cluster.start(victim)

    def rot(self, victim):
        """Bytes change where nobody reads. A check finds them, and the disk is exchanged."""
        newest = Log(max((self.cluster.directory / victim).rglob("log/*.log")).parent)
        # Behind its end lies what the file held as a former segment.
        log, place = newest.path, newest.content.find(b"value of ", 0, newest.end)
        if place >= 0:
            flip_byte(log, place)
            found = self.cluster.kvctl("node", "scrub", victim)
            if found.returncode == 0:
                # It may have joined the operator's check, which had passed that place.
                found = self.cluster.kvctl("node", "scrub", victim)
            assert found.returncode == 1 and str(log) in found.stdout, (log, place, found.stdout, found.stderr)
        self.wipe(victim)

    def stall(self, victim):
        self.cluster.stall(self.cluster.directory / victim)
        try:
            self.wait(0.5, 2, 8)
        finally:
            self.cluster.unstall()

    def fill(self, victim):
        fill_up(self.cluster.directory / victim)
        self.wait(1, 4)
        (self.cluster.directory / victim / "ballast").unlink()

    def shift_clock(self, victim):
        """It starts with a wrong clock, which is set a few times while it runs, and at last set right."""
        clock = self.cluster.clock(victim)
        clock.step(self.generator.choice((-SHIFT, SHIFT)))
        self.kill(victim, 0)
        self.wait(1, 2)
        for _ in range(self.generator.randrange(6)):
            clock.step(self.generator.randint(-SHIFT, SHIFT) - clock.ahead)
            self.wait(0.05, 0.7)
        clock.step(-clock.ahead)


class Watch(threading.Thread):
    """Writes to the tables PROBED, to see how long they take none."""

    def __init__(self, cluster):
        super().__init__()
        self.probers = {kind: [Prober(cluster.routers(), table, pace=0.02) for table in tables]
                        for kind, tables in PROBED.items()}
        self.ending = threading.Event()

    def run(self):
        asyncio.run(self._probe())

    async def _probe(self):
        tasks = [asyncio.create_task(one.run()) for one in chain(*self.probers.values())]
        await asyncio.to_thread(self.ending.wait)
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks)

    def __enter__(self):
        self.start()
        return self

    def __exit__(self, *_):
        self.ending.set()
        self.join()

    def wait_for_writes(self):
        """Else the last time without one would have no end, and not count."""
        now = time.monotonic()
        for prober in chain(*self.probers.values()):
            wait_for(lambda one=prober: any(began > now for began, _ in one.acknowledged), 60, f"a write to {prober.table}")
            assert prober.errors.keys() <= {"UNAVAILABLE", "UNKNOWN", "TRYAGAIN", "closed"}, prober.errors

    def longest_gap(self, kind, start, end):
        """Seconds without an acknowledged write to one of the tables, around the time of a fault."""
        return max(later - earlier for prober in self.probers[kind]
                   for earlier, later in pairwise(sorted(ended for _, ended in prober.acknowledged))
                   if later > start and earlier < end + 1)


class Everything(Operator):
    """An operator who also empties nodes, hands leaderships over, and goes back to what was."""

    def __init__(self, cluster, seed, ledgers, histories):
        super().__init__(cluster, seed)
        #: The recovery point of each restored database, by its number.
        self.restored_databases = {}
        self.histories = histories
        #: Database 0 cannot be restored under another number.
        self.restorable = [history for history in histories if history.database != 0]
        #: By the name of the new table: (ledger, moment).
        self.restored = {}
        self.ledgers = ledgers

    def choices(self):
        return (*super().choices(), self.drain, self.transfer, self.transfer, self.restore, self.scrub,
                *[self.move_tallies] * 2, *[self.reshape_mixed] * 6, *[self.reshape_database] * 4,
                *[self.restore_database] * 2)

    def note(self, words, result):
        if result.returncode < 0:
            self.contradictions.append(("kvctl crashed", words, result.stderr))
        # No operation. What it finds is asked for when the round ends.
        if words[:2] != ["node", "scrub"]:
            super().note(words, result)

    def scrub(self):
        return ["node", "scrub", self.generator.choice(self.cluster.named("node"))]

    def other(self, group):
        """There are more when groups had no room, or were emptied."""
        return self.generator.choice([one["id"] for one in self.cluster.groups() if one["id"] != group])

    def move_tallies(self):
        [shard] = self.cluster.json("shard", "list", "tallies")["shards"]
        return ["shard", "move", shard["id"], "--to", self.other(shard["group"])]

    def reshape_mixed(self):
        table, verb = self.generator.choice(list(LED)), self.generator.choice(("split", "move", "merge"))
        return shard_operation(self.cluster, self.generator, table, verb)

    def reshape_database(self):
        history = self.generator.choice(self.histories)
        shard = self.generator.choice(self.cluster.json("shard", "list", history.table)["shards"])
        verb = self.generator.choice(("split", "move", "merge")) if history.is_sharded else "move"
        return ["split", history.table, "--shard", shard["id"]] if verb == "split" else ["shard", verb, shard["id"]]

    def drain(self):
        return ["node", "drain", self.replace()[1]]

    def transfer(self):
        group = self.generator.choice(self.cluster.groups())
        return ["group", "transfer-leader", group["id"], self.generator.choice(group["replicas"])["node"]]

    def restore(self):
        """To any moment, or to a late one."""
        ledger = self.generator.choice(self.ledgers)
        moment = self.generator.choice(ledger.sequencers[self.generator.choice((0, -500)):])
        name = f"restored-{len(self.restored)}"
        self.restored[name] = ledger, moment
        return ["table", "restore", ledger.table, "--at", moment, "--as", name]

    def restore_database(self):
        """Leaves a number for each database at the end of the round."""
        history = self.generator.choice(self.restorable)
        if not history.points or len(self.restored_databases) >= len(SPARE_DATABASES) - len(self.restorable):
            return self.reshape_database()
        return self.restore_of(history)

    def restore_of(self, history):
        number = SPARE_DATABASES[len(self.restored_databases)]
        point = self.restored_databases[number] = self.generator.choice(history.points)
        return ["table", "restore", history.table, "--at", point.sequencer, "--as", f"_db{number}"]


def is_majority_met(groups, victims):
    """Whether one of them has to wait until one of these is back. What was wiped before may not be replaced yet."""
    return any(sum(replica["node"] in victims or replica["state"] != "active" for replica in group["replicas"]
                   if replica["role"] not in ("learner", "substitute")) > 1 for group in groups)


def records(cluster, table):
    return dict(cluster.redis(timeout=30).hgetall(table))


def have_lead(cluster, group, node):
    def leads():
        cluster.kvctl("group", "transfer-leader", group, node, "--wait")
        return next(one["leader"] for one in cluster.groups() if one["id"] == group) == node
    wait_for(leads, what=f"group {group} led by {node}")


def wait_until_backed_up(cluster):
    """The first copies take their time, and faults may leave a gap, which the nodes close (docs/operate/backup.md)."""
    def stored():
        result = cluster.kvctl("backup", "now", "--scope", "data")
        if "until its full backup completes" not in result.stdout:
            return result
        print(result.stdout.strip())
    result = wait_for(stored, 60, "a backup with copies of all tables")
    assert result.returncode == 0, result.stdout + result.stderr


def check_every_replica(cluster, *tables, collections=None):
    """Each replica of each group leads once, and all of them have the same records."""
    found = []
    for turn in range(3):
        for group in cluster.groups():
            have_lead(cluster, group["id"], sorted(replica["node"] for replica in group["replicas"])[turn])
        found.append(({table: records(cluster, table) for table in tables}, collections and collections.check()))
    assert found[0] == found[1] == found[2], "replicas differ"


def check_recovery(cluster, operator):
    """When faults have ended: all daemons run, all operations end, and all replicas are whole."""
    ended = [name for kind in ("controller", "node", "router") for name in cluster.named(kind)
             if not is_alive(cluster.pid(name))]
    assert not ended, f"{ended} ended by themselves"
    operations = wait_for_ends(cluster, 120)
    operator.watch(operations)
    assert not operator.contradictions, operator.contradictions[:3]
    assert all(one["step"] in ENDS for one in operations), operations
    # Controllers look for gaps once a minute, and see only then that new copies have closed one.
    wait_for(lambda: ("RK063", "warning") not in [(one["code"], one["severity"]) for one in cluster.json("doctor")["findings"]],
             120, "the end of a gap in the backup")
    wait_for_doctor(cluster, 60)
    cluster.wait_until_equal()


class Round:
    """What its seed draws: the faults, the clients and the operator."""

    def __init__(self, cluster, seed, ledgers, unled_ledger):
        self.cluster, self.generator, self.ledgers = cluster, random.Random(seed), ledgers
        for ledger in (*ledgers, unled_ledger):
            ledger.forget(time.time() - RESTORED)
        self.harm = Chaos(cluster, self.generator)
        self.pairs = self.harm.draw()
        self.drawn = [name for pair in self.pairs for name in pair]
        self.traffic = light_traffic(cluster, seed)
        clients = [Redis(host, port, socket_timeout=10, retry=Retry(NoBackoff(), 0))
                   for host, port in cluster.routers()]
        self.names = Names(cluster, clients, threads=5, seed=seed, pause=0.01,
                           deadlines="clock wrong" not in self.drawn)
        cluster.create_unled("unled")
        self.unled_ledger, self.registers = unled_ledger, []
        self.writers = [self.names, *(Comparer(cluster, ledger, seed, pause=0.02) for ledger in ledgers)]
        kinds = LED
        # Only a controller that has heard of their last writes guards tables without a leader against that. What they had
        # before must stay.
        if "disk put back" not in self.drawn:
            self.registers = [Workload(cluster, "unled", threads=2, keys=12, seed=seed, pause=0.01)]
            self.writers += [*self.registers, Bookkeeper(cluster, unled_ledger, seed)]
            # One lost disk may have the only copy of a write to an eventually consistent table.
            kinds = LED | STRICT | ({} if set(LOSSES) & set(self.drawn) else EVENTUAL)
        self.mixed, self.failovers = MixedLevels(cluster, kinds, seed, threads=3, pause=0.02), []
        # Pages and a split of `_keys` exclude each other, so a third of the rounds leave it free to be split.
        routers, has_pages = cluster.routers(), seed % 3 and len(cluster.json("shard", "list", "_keys")["shards"]) == 1
        self.collections = Collections(cluster, lambda: routers, seed, 0.1, DATABASES if has_pages else DATABASES[1:])
        self.writers += [self.mixed, self.collections]
        self.clients = (self.traffic.workload, self.traffic.inserts, *self.writers)
        # Too slow to be waited for with the others.
        self.tallies = Tallies(cluster, "tallies", seed, pause=0.2)
        self.ballast = Ballast(cluster, "tallies")
        self.operator = Everything(cluster, seed, ledgers, self.collections.histories)

    def play(self):
        """Answers how long tables took no write: (fault, seconds)."""
        spans = []
        with Watch(self.cluster) as watch:
            with ExitStack() as working:
                for one in (self.traffic, self.tallies, *self.writers):
                    working.enter_context(one)
                wait_for_progress(*self.clients)
                self.operator.start()
                try:
                    for pair in self.pairs:
                        spans += self.meet(pair)
                        # Else the next ones come while the cluster recovers.
                        if self.generator.random() < 0.5:
                            wait_for_progress(*self.clients, seconds=60)
                    wait_for_progress(*self.clients, seconds=60)
                finally:
                    self.operator.stop()
            # The second behind a fault counts for it.
            time.sleep(1)
            watch.wait_for_writes()
        return [(kind + name, watch.longest_gap(kind, start, end)) for kind, name, start, end in spans]

    def meet(self, pair):
        """Two faults from their begin to their end: (kind of tables, fault, begin, end)."""
        self.cluster.wait_for_acting()
        victims = self.harm.victims(pair)
        self.harm.reshape()
        groups = dict(zip(PROBED, ([self.cluster.group_of(table) for table in PROBED[""]], self.cluster.unled()),
                          strict=True))
        waiting = [kind for kind in PROBED if is_majority_met(groups[kind], victims)]
        spans = self.harm.meet(pair, victims)
        # A leader loses at most its last 250 ms, and an election may follow the end of a fault.
        self.failovers += [(start - 1, end + 3) for name, start, end in spans if not name.startswith(("router", "controller"))]
        whole = (NO_MAJORITY, min(start for _, start, _ in spans), max(end for *_, end in spans))
        return [(kind, *span) for kind in PROBED for span in ([whole] if kind in waiting else spans)]

    def check(self):
        cluster = self.cluster
        check_recovery(cluster, self.operator)
        answers = sum(one.succeeded() for one in self.clients)
        errors = sum((Counter(one.errors) for one in self.clients if one is not self.names), Counter(self.tallies.errors))
        errors.update({text: count for text, count in self.names.errors().items() if not text.startswith(OF_NAMES)})
        print(f"{answers} answers; errors: {dict(errors)}; {len(self.operator.started)} operations, "
              f"{len(self.operator.refused)} refused")
        assert answers >= ANSWERS, "too little traffic to prove anything"
        passing = (*PASSING, "ConnectionError") if "router killed" in self.drawn else PASSING
        wrong = {text: count for text, count in errors.items() if not text.startswith(passing)}
        assert not wrong, wrong
        check_every_replica(cluster, "table", "tallies", *(ledger.table for ledger in self.ledgers),
                            collections=self.collections)
        self.traffic.check()
        self.tallies.check()
        self.ballast.check()
        self.mixed.check(self.failovers)
        self.mixed.drop()
        self.names.check()
        self.names.clear()
        for one in self.registers:
            one.check()
        for ledger in (*self.ledgers, self.unled_ledger):
            ledger.check(records(cluster, ledger.table))
        self.check_restored()
        self.check_restored_collections()
        self.collections.clear()
        self.check_disks()

    def check_disks(self):
        for node in self.cluster.named("node"):
            result = self.cluster.kvctl("node", "scrub", node)
            assert result.returncode == 0, (node, result.stdout, result.stderr)

    def check_restored(self):
        """What was restored among faults, one table more, and one without a leader as it is now."""
        operator, now = self.operator, datetime.now(UTC).isoformat(timespec="milliseconds")
        wait_until_backed_up(self.cluster)
        last = [operator.restore(), ["table", "restore", self.unled_ledger.table, "--at", now, "--as", "restored-unled"]]
        operator.restored["restored-unled"] = self.unled_ledger, None
        for words in last:
            result = self.cluster.kvctl(*words, "--wait")
            assert result.returncode == 0, result.stderr
        present = self.cluster.tables()
        for words in (*operator.started.values(), *last):
            assert words[:2] != ["table", "restore"] or words[-1] in present, (words, self.cluster.kvctl("ops", "list").stdout)
        for name, (ledger, moment) in operator.restored.items():
            if name in present:
                ledger.check(records(self.cluster, name), moment)
                assert self.cluster.kvctl("table", "drop", name, "--yes").returncode == 0

    def check_restored_collections(self):
        """The databases that were restored among faults, each one once more, and the keys of all."""
        operator = self.operator
        for words in map(operator.restore_of, operator.restorable):
            result = self.cluster.kvctl(*words, "--wait")
            assert result.returncode == 0 and words[-1] in self.cluster.tables(), result.stderr
        present = self.cluster.tables()
        for number, point in operator.restored_databases.items():
            if f"_db{number}" in present:
                self.collections.check_restored_database(point, number)
                assert self.cluster.kvctl("database", "drop", number, "--yes").returncode == 0
        for history in self.collections.histories:
            self.collections.check_restore_of_keys(self.generator.choice(history.points))


def summary(outages):
    """By kind of fault, in milliseconds."""
    def quantile(ordered, share):
        return round(1000 * ordered[min(len(ordered) - 1, int(share * len(ordered)))])
    return {name: {"count": len(gaps), "p50": quantile(sorted(gaps), 0.5), "p99": quantile(sorted(gaps), 0.99),
                   "max": quantile(sorted(gaps), 1)} for name, gaps in sorted(outages.items())}


def show(outages):
    """Answers their summary."""
    found = summary(outages)
    print(f"{'longest time without a write, ms':34} {'count':>6} {'p50':>6} {'p99':>6} {'max':>6}")
    for name, row in found.items():
        print(f"{name:34} {row['count']:6} {row['p50']:6} {row['p99']:6} {row['max']:6}")
    print(json.dumps(found))
    return found


def create_lasting_tables(cluster):
    """Those that all rounds share. Answers their ledgers."""
    for table in (*PROBED[""], "ledger"):
        assert cluster.kvctl("table", "create", table).returncode == 0
    assert cluster.kvctl("table", "create", "tree-ledger", "--engine", "btree").returncode == 0
    for table in (*PROBED["no leader: "], "unled-ledger"):
        cluster.create_unled(table)
    ledgers = [Ledger("ledger"), Ledger("tree-ledger")]
    for ledger in ledgers:
        ledger.add_ballast(cluster)
    return ledgers, Ledger("unled-ledger")


def lost_seconds():
    """So far: in which a thread of this machine waited for a processor, and which its host took from the processors."""
    try:
        waited = int(Path("/proc/pressure/cpu").read_text().split()[4].removeprefix("total=")) / 1e6
    except OSError:
        waited = nan
    return waited, int(Path("/proc/stat").read_text().split()[8]) / os.sysconf("SC_CLK_TCK")


@contextmanager
def telling_of_processors():
    """A starved cluster misses deadlines without any fault, and its logs do not say why."""
    began, before = time.monotonic(), lost_seconds()
    try:
        yield
    finally:
        waited, stolen = (now - then for now, then in zip(lost_seconds(), before, strict=True))
        print(f"{time.monotonic() - began:.0f} s; threads waited for a processor in {waited:.0f} s, the host took {stolen:.0f} s")


def seed_behind(seed):
    return random.Random(seed).randrange(1 << 32)


@pytest.mark.rules
@pytest.mark.real_timers
def test_two_faults_at_once(cluster, record_property):
    seed, end = seed_of(1), time.monotonic() + 60 * MINUTES
    cluster.wait_until_risen()
    create_sharded_database(cluster)
    # Transactions span the table `tallies`, so it must stay in one group. Below `split.rate`, only the operator splits.
    for setting in (("release.after", "1s"), ("data-backup.keep", f"{KEPT}s"), ("split.rate", "1000000")):
        assert cluster.kvctl("config", "set", *setting).returncode == 0
    ledgers, outages = create_lasting_tables(cluster), defaultdict(list)
    while True:
        print(f"--- a round with seed {seed}", flush=True)
        try:
            with telling_of_processors():
                one = Round(cluster, seed, *ledgers)
                for name, seconds in one.play():
                    outages[name].append(seconds)
                one.check()
        except BaseException:
            show(outages)
            print(f"--- begin with this round: make chaos MINUTES=0 SEED={seed}", flush=True)
            raise
        if time.monotonic() >= end:
            break
        for table in ("table", "unled", "tallies"):
            cluster.redis().execute_command("KV.DROP", table)
        seed = seed_behind(seed)
    record_property("outages", show(outages))
