"""A cluster of released programs is upgraded daemon by daemon, in a drawn order, and its level rises, each step amid two
faults, while clients write and an operator has shards and replicas moved.

RANGEKEEPER_SEED (1) draws other orders and faults.
"""

import os
import random
import signal
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from conftest import BINARIES, wait_for
from test_chaos import PASSING, BatteredNetwork, Chaos, check_every_replica, check_recovery
from test_faults import seed_of, wait_for_progress
from test_metadata_chaos import Operator, light_traffic

pytestmark = [pytest.mark.long, pytest.mark.fault,
              pytest.mark.skipif(os.geteuid() != 0, reason="network namespaces need root")]


class Upgraded(BatteredNetwork):
    #: The first release is known not to get over the former two; the last has to be repaired before the next fault.
    WITHOUT = ("disk full", "disk rots", "node wiped")

    def __init__(self, directory, released):
        super().__init__(directory)
        self.programs = dict.fromkeys(self.HOSTS, released)

    def prepare(self, libraries):
        """The first release has no backup of the data."""
        super().prepare(libraries)
        self.environment = {name: value for name, value in self.environment.items() if "DATA_BACKUP" not in name}

    def command(self, name):
        return [self.programs[name] / word.name if getattr(word, "parent", None) == BINARIES else word
                for word in super().command(name)]

    def upgrade(self, name):
        wait_for(lambda: Path(f"/proc/{self.pid(name)}/exe").resolve().parent == self.programs[name].resolve(),
                 what=f"{name} as it was released")
        self.kill(name, signal_number=signal.SIGTERM)
        self.programs[name] = BINARIES
        self.start(name)


@pytest.fixture
def cluster(tmp_path, released):
    yield from Upgraded(tmp_path / "cluster", released / "programs").running()


def amid_two_faults(harm, what, step, spared=()):
    pair = harm.generator.sample(sorted(harm.faults), 2)
    harm.cluster.wait_for_acting()
    victims = harm.victims(pair, spared)
    print(f"{what}, amid ", end="")
    with ThreadPoolExecutor(1) as thread:
        stepping = thread.submit(step)
        harm.meet(pair, victims)
        stepping.result()


def test_each_step_of_an_upgrade_meets_two_faults(cluster):
    seed = seed_of(1)
    harm, operator = Chaos(cluster, random.Random(seed)), Operator(cluster, seed)
    assert cluster.kvctl("config", "set", "release.after", "1s").returncode == 0
    traffic = light_traffic(cluster, seed)

    def finish():
        wait_for(lambda: cluster.kvctl("upgrade", "finish", "--yes").returncode == 0, 120, "the end of the upgrade")

    with traffic:
        operator.start()
        try:
            for name in harm.generator.sample(sorted(cluster.HOSTS), len(cluster.HOSTS)):
                amid_two_faults(harm, f"{name} is upgraded", lambda name=name: cluster.upgrade(name), [name])
                wait_for_progress(traffic.workload, traffic.inserts, seconds=60)
            assert cluster.json("upgrade", "status")["phase"] != "done"
            amid_two_faults(harm, "the level rises", finish)
            wait_for_progress(traffic.workload, traffic.inserts, seconds=60)
        finally:
            operator.stop()
    assert operator.started
    cluster.wait_until_risen()
    check_recovery(cluster, operator)
    wrong = [text for text in traffic.workload.errors if not text.startswith((*PASSING, "ConnectionError"))]
    assert not wrong, wrong
    check_every_replica(cluster, "table")
    traffic.check()
