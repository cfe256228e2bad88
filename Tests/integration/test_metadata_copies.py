"""Without any backup, the nodes' copies of the metadata outlive the controllers' disks."""

import json
import shutil
from pathlib import Path

import pytest
from conftest import Cluster, wait_for
from metadata_copies import copies, wait_for_copies
from test_security import Person

pytestmark = pytest.mark.fault


def test_tables_users_and_settings_outlive_the_controllers(tmp_path: Path) -> None:
    cluster = Cluster(tmp_path / "cluster", "--nodes", "3", "--spares", "0")

    def succeed(*words: str, **options: str) -> str:
        result = cluster.kvctl(*words, **options)
        assert result.returncode == 0, result.stderr + result.stdout
        return result.stdout

    try:
        cluster.up()
        cluster.wait_until_risen()
        succeed("table", "create", "carts", "--consistency", "quorum", "--vranges", "2")
        succeed("record", "put", "carts", "anna", "tea")
        succeed("config", "set", "moves.max", "3")
        succeed("user", "add", "shop", "--allow", "*=all", "--password-file", "-", input="a long password")
        wait_for_copies(cluster)
        wait_for(lambda: len(copies(cluster)) == 3 and len({path.read_bytes() for path in copies(cluster)}) == 1,
                 what="the same copy on every node")
        cluster.kill("controller-1")
        shutil.rmtree(cluster.directory / "controller-1/data")
        assert {path.stat().st_mode & 0o777 for path in copies(cluster)} == {0o600}
        for path in copies(cluster)[:2]:
            path.write_bytes(path.read_bytes()[:-1])

        found = json.loads(succeed("metadata", "recover", "-o", "json"))
        assert found["origin"].endswith("node-3"), found
        assert {finding["kind"] for finding in found["findings"]} <= {"damaged", "changed"}, found
        cluster.start("controller-1")
        cluster.kill("router-1")
        cluster.start("router-1")
        cluster.wait_until_healthy(60)
        client = cluster.redis(username="shop", password="a long password")
        wait_for(lambda: client.hget("carts", "anna") == b"tea", what="the record of the quorum table")
        client.hset("carts", "bert", "coffee")
        assert succeed("config", "get", "moves.max").strip() == "3"
    finally:
        cluster.kvctl("playground", "down")


@pytest.mark.extended
def test_only_an_admin_may_fetch_a_copy(tmp_path: Path) -> None:
    cluster = Cluster(tmp_path / "cluster", "--secure")
    try:
        cluster.up()
        cluster.wait_until_risen()
        wait_for_copies(cluster)
        for role in ("operator", "admin"):
            added = cluster.kvctl("user", "add", f"the-{role}", "--role", role, "--password-file", "-", input="a long password")
            assert added.returncode == 0, added.stderr
            Person(cluster, tmp_path / role).first_login(f"the-{role}", "a long password")
            identity = next((tmp_path / role).rglob("key.pem")).parent

            def check(role: str = role, identity: Path = identity) -> bool:
                found = cluster.json("metadata", "recover", "--dry-run", "--identity", identity)
                is_denied = any("needs the role admin" in finding["text"] for finding in found["findings"])
                assert (" on node " in found["origin"], is_denied) == (role == "admin", role != "admin"), found
                return True
            # The nodes learn of the user a moment later.
            wait_for(check, what=f"the recovery by the {role}")
    finally:
        cluster.kvctl("playground", "down")
