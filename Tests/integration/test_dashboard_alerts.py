"""Dashboards show only Rangekeeper's alerts in a Prometheus that is shared with other products."""

import re

import pytest
from test_dashboards import ALERTS, BOARDS, expressions


@pytest.mark.docs
def test_alert_queries_select_exactly_our_alerts():
    queries = [query for place, query, _ in expressions() if place.split(",")[0] in BOARDS and "ALERTS" in query]
    assert queries
    for query in queries:
        [pattern] = re.findall(r'alertname=~"([^"]+)"', query)
        names = ALERTS | {"KubePodCrashLooping", "KVMHostDown", "Watchdog"}
        assert {name for name in names if re.fullmatch(pattern, name)} == ALERTS, query
