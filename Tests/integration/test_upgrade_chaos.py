"""A cluster of released programs is upgraded daemon by daemon, in a drawn order, and its level rises, each step amid two
faults, while clients write, read, delete and compare, and an operator has shards and replicas moved. Collections
are changed too, and restored afterwards. Then the cluster meets a round of test_chaos,
with logs and engines that the released programs have begun.

`make test-all` does so with one cluster of the latest release, `make chaos MINUTES=60 SEED=7` with several.
"""

import math
import random
import signal
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from collection_clients import Collections, create_sharded_database
from conftest import BINARIES, wait_for
from harness.versions import LOWEST_FORMAT
from ledger import Comparer, Ledger
from test_chaos import (
    MINUTES,
    PASSING,
    BatteredNetwork,
    Chaos,
    Round,
    check_every_replica,
    check_recovery,
    create_lasting_tables,
    records,
    seed_behind,
    wait_until_backed_up,
)
from test_faults import seed_of, wait_for_progress
from test_metadata_chaos import Operator, light_traffic
from test_storage import fill

pytestmark = [pytest.mark.long, pytest.mark.fault, pytest.mark.timing]

#: `make chaos` upgrades one cluster for so many minutes of rounds.
MINUTES_PER_UPGRADE = 20


class Upgraded(BatteredNetwork):
    #: Until the upgrade is finished. The disks are not small ones of their own, and the other faults have to be
    #: repaired before the next one.
    WITHOUT = ("disk full", "disk rots", "disk put back", "node wiped")

    def __init__(self, directory, released):
        super().__init__(directory)
        self.programs = dict.fromkeys(self.HOSTS, released / "programs")

    def command(self, name):
        if self.programs[name] == BINARIES:
            return super().command(name)
        return [self.programs[name] / word.name if getattr(word, "parent", None) == BINARIES else word
                for word in super().command(name)]

    def upgrade(self, name):
        wait_for(lambda: Path(f"/proc/{self.pid(name)}/exe").resolve().parent == self.programs[name].resolve(),
                 what=f"{name} as it was released")
        self.kill(name, signal_number=signal.SIGTERM)
        self.programs[name] = BINARIES
        self.start(name)


@pytest.fixture
def cluster(tmp_path, latest_release):
    yield from Upgraded(tmp_path / "cluster", latest_release).running()


def amid_two_faults(harm, what, step, spared=()):
    pair = harm.generator.sample(sorted(harm.faults), 2)
    harm.cluster.wait_for_acting()
    victims = harm.victims(pair, spared)
    print(f"{what}, amid ", end="")
    with ThreadPoolExecutor(1) as thread:
        stepping = thread.submit(step)
        harm.meet(pair, victims)
        stepping.result()


def start_collections(cluster, seed):
    create_sharded_database(cluster)
    # Recovery points lie after the first full backup.
    wait_until_backed_up(cluster)
    return Collections(cluster, cluster.routers, seed_behind(seed), pause=0.1)


def upgrade_amid_faults(cluster, seed):
    cluster.wait_until_risen()
    harm, operator = Chaos(cluster, random.Random(seed)), Operator(cluster, seed)
    assert cluster.kvctl("config", "set", "release.after", "1s").returncode == 0
    assert cluster.kvctl("table", "create", "compared").returncode == 0
    traffic, comparer = light_traffic(cluster, seed), Comparer(cluster, Ledger("compared"), seed)
    collections = start_collections(cluster, seed)
    clients = (traffic.workload, traffic.inserts, comparer, collections)

    def finish():
        wait_for(lambda: cluster.kvctl("upgrade", "finalize", "--yes").returncode == 0, 120, "the end of the upgrade")

    with traffic, comparer, collections:
        operator.start()
        try:
            for name in harm.generator.sample(sorted(cluster.HOSTS), len(cluster.HOSTS)):
                amid_two_faults(harm, f"{name} is upgraded", lambda name=name: cluster.upgrade(name), [name])
                wait_for_progress(*clients, seconds=60)
            status = cluster.json("upgrade", "status")
            assert status["level"] == LOWEST_FORMAT and status["phase"] != "done", status
            amid_two_faults(harm, "the level rises", finish)
            wait_for_progress(*clients, seconds=60)
        finally:
            operator.stop()
    assert operator.started
    cluster.wait_until_risen()
    check_recovery(cluster, operator)
    wrong = [text for one in clients for text in one.errors if not text.startswith((*PASSING, "ConnectionError"))]
    assert not wrong, wrong
    check_every_replica(cluster, "table", "compared", collections=collections)
    traffic.check()
    comparer.ledger.check(records(cluster, "compared"))
    cluster.redis().execute_command("KV.DROP", "table")
    wait_until_backed_up(cluster)
    for history in collections.histories:
        # The released programs backed up the first one, and daemons of either version the other.
        for point in (history.points[0], harm.generator.choice(history.points)):
            collections.check_restore_of_keys(point)
    collections.clear()


def meet_a_round(cluster, seed):
    """Answers the last version that was written in it."""
    # Its disks are not small ones of their own.
    cluster.WITHOUT = ("disk full",)
    one = Round(cluster, seed, *create_lasting_tables(cluster))
    one.play()
    one.check()
    return one.ledgers[0].sequencers[-1]


@pytest.mark.parametrize("number", range(max(1, math.ceil(MINUTES / MINUTES_PER_UPGRADE))))
def test_each_step_of_an_upgrade_meets_two_faults(cluster, number):
    seed = seed_of(1)
    for _ in range(number):
        seed = seed_behind(seed)
    assert cluster.kvctl("table", "create", "old", "--split", "k000500").returncode == 0
    old = fill(cluster.redis(), "old", 1_000)
    try:
        upgrade_amid_faults(cluster, seed)
        # No moment before the backup's first copies can be restored.
        wait_until_backed_up(cluster)
        moment = meet_a_round(cluster, seed)
        result = cluster.kvctl("table", "restore", "old", "--at", moment, "--as", "old-again", "--wait")
        assert result.returncode == 0, result.stderr
        assert records(cluster, "old") == records(cluster, "old-again") == old
    except BaseException:
        print(f"--- begin with this upgrade: make chaos MINUTES=1 SEED={seed}", flush=True)
        raise
