"""As test_upgrade.py, with the metadata in etcd."""

import pytest
from conftest import BINARIES
from test_etcd import ETCD
from test_split import Traffic
from test_upgrade import ORDERS, check, mixed, travel  # noqa: F401

pytestmark = [pytest.mark.fault,
              pytest.mark.skipif(ETCD is None, reason="etcd is not installed (see: make deps)")]


@pytest.mark.parametrize("mixed", [("--metadata", "etcd")], ids=["etcd"], indirect=True)
@pytest.mark.extended
def test_upgrade_and_way_back(mixed):  # noqa: F811
    names, released = ORDERS["controllers-first"], mixed.binaries
    with Traffic(mixed, records=2_000, pause=0.01) as traffic:
        travel(mixed, traffic, BINARIES, names, stops=["node-2"])
        travel(mixed, traffic, released, names[::-1], stops=[])
    check(mixed, traffic, kills=1)
