"""A playground runs with the programs where the packages install them."""

import shutil

from conftest import BINARIES, Cluster, running


def test_the_daemons_are_found_in_sbin(tmp_path):
    for folder, programs in (("bin", ["kvctl"]), ("sbin", ["kvnode", "kvrouter", "kvcontrollerd"])):
        (tmp_path / folder).mkdir()
        for program in programs:
            shutil.copy(BINARIES / program, tmp_path / folder)
    cluster = Cluster(tmp_path / "cluster")
    cluster.binaries = tmp_path / "bin"
    with running(cluster):
        cluster.redis().execute_command("KV.CREATE", "t")
        assert cluster.redis().hset("t", "k", "v") == 1
