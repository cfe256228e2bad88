"""The copies of the metadata that the nodes of a playground keep."""

import struct
from pathlib import Path

from conftest import Cluster, wait_for


def copies(cluster: Cluster) -> list[Path]:
    return sorted(cluster.directory.glob("node-*/**/metadata-copy"))


def wait_for_copies(cluster: Cluster) -> None:
    """Returns once a node has every change so far. It renames the cluster, since history alone is copied late."""
    revision = cluster.json("status")["revision"]
    assert cluster.kvctl("config", "set", "cluster.name", f"copied-{revision}").returncode == 0
    wait_for(lambda: any(struct.unpack_from("<Q", path.read_bytes(), 24)[0] >= revision for path in copies(cluster)),
             what="a current copy of the metadata")


def lose_copies(cluster: Cluster) -> None:
    """Call it while no controller runs."""
    for path in copies(cluster):
        path.unlink()
