"""The simulators as programs: equal in every process, and known faults that can still be put back."""

import mutations
import pytest
from conftest import run


@pytest.mark.parametrize("world", [["--replicas", "3"], ["cluster"]], ids=["group", "cluster"])
def test_a_seed_is_the_same_run_in_every_process(world):
    first, second = (run("kvsim", *world, "--seed", "2", "--seconds", "3", "--verbose") for _ in range(2))
    assert first.returncode == 0, first.stdout
    assert "digest" in first.stdout
    # The last line has the time that it took.
    assert first.stdout.splitlines()[0] == second.stdout.splitlines()[0]


def test_seeds_without_a_leader_count_the_same_in_every_process():
    first, second = (run("kvsim", "quorum", "--seeds", "3").stdout for _ in range(2))
    assert "events" in first and first == second


def test_known_faults_fit_the_sources():
    faults = mutations.read_faults(mutations.ROOT / "Tests/mutations")
    assert len({fault.name for fault in faults}) == len(faults) >= 40
    assert mutations.changed_sources(faults)
