"""metrics.names = false hides table names on every daemon."""

import contextlib
import urllib.request

import pytest
from conftest import _running, wait_for


@pytest.mark.parametrize("daemon", ["KVROUTER", pytest.param("KVCONTROLLERD", marks=pytest.mark.extended)])
def test_a_finding_does_not_reveal_its_table(tmp_path, daemon):
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with contextlib.contextmanager(_running)(tmp_path / "cluster", environment={f"{daemon}_METRICS_NAMES": "false"}) as cluster:
        def page(member):
            return opener.open(f"http://{member['admin']}/metrics", timeout=10).read().decode()

        # The finding that _keys is split names that table.
        cluster.redis().mset({"a": 1, "z": 2})
        assert cluster.kvctl("split", "_keys", "--at", "m", "--wait").returncode == 0
        [controller] = cluster.info["controllers"]
        wait_for(lambda: 'finding_info{code="RK053"' in page(controller), what="the finding")
        members = [controller, *cluster.info["nodes"], *(cluster.info["routers"] if daemon == "KVROUTER" else [])]
        assert [line for member in members for line in page(member).splitlines() if "_keys" in line.partition("{")[2]] == []
