"""The disaster of test_disasters in which most is unknown: a group loses its majority for good, and the replica that is left was away
while tables were made, cut, moved and dropped. The same must hold behind it.
"""

import pytest
from test_disasters import lose_nodes, running_site

pytestmark = [pytest.mark.fault, pytest.mark.long]


@pytest.fixture
def site(tmp_path):
    yield from running_site(tmp_path)


@pytest.mark.xfail(strict=True, reason="a revived group is not brought up to the map: Runbooks/lose-a-quorum.md")
def test_a_group_goes_on_from_a_replica_that_lags(site):
    for _ in range(4):
        holders = site.work(1)
        lose_nodes(site, [name for name in holders if name not in site.away])
        site.check()
