"""kvctl accepts a size per second as it prints one."""

import pytest
from conftest import run
from fake_controller import FakeController


@pytest.mark.parametrize("name, typed, sent", [
    ("copy.rate", "8MiB/s", "8MiB"), ("copy.rate", "1.5 GiB/s", "1.5 GiB"), ("copy.rate", "fast/s", "fast/s"),
    ("split.bytes", "8MiB/s", "8MiB/s")])
def test_only_a_rate_setting_may_be_per_second(name, typed, sent):
    with FakeController(config_list={"settings": [{"name": name}]}, config_set={}) as fake:
        result = run("kvctl", "config", "set", name, typed, *fake.flags)
    assert [arguments["value"] for verb, arguments in fake.asked if verb == "config.set"] == [sent], result


def test_a_quota_may_be_per_second():
    with FakeController(quota_set={}, quota_list={"quotas": [{"kind": "user", "name": "shop"}]}) as fake:
        result = run("kvctl", "quota", "set", "--user", "shop", "--bytes", "10MiB/s", *fake.flags)
    assert [arguments["bytes"] for verb, arguments in fake.asked if verb == "quota.set"] == ["10MiB"], result
