"""The plugins in harness/, each through a pytest run of its own."""

import os
import re
import shutil
import subprocess
import sys
import textwrap
from pathlib import Path

import pytest
from harness.schedule import divide

HERE = Path(__file__).parent


@pytest.fixture
def run_pytest(tmp_path):
    shutil.copy(HERE / "pytest.ini", tmp_path)

    def run(source, *arguments, ci=""):
        (tmp_path / "test_sample.py").write_text("import pytest\n" + textwrap.dedent(source))
        environment = {name: value for name, value in os.environ.items() if not name.startswith("PYTEST_")}
        return subprocess.run(
            [sys.executable, "-m", "pytest", "-v", "--basetemp", tmp_path / "temp", *arguments], cwd=tmp_path,
            env=environment | {"PYTHONPATH": str(HERE), "CI": ci}, capture_output=True, text=True, check=False)
    return run


def outcomes(result):
    return dict(re.findall(r"^test_sample.py::test_(\S+) ([A-Z]+)", result.stdout, re.MULTILINE))


def test_an_unexpected_skip_fails_in_ci_only(run_pytest):
    source = """
        from harness.skips import ExpectedSkip
        @pytest.fixture(scope="module")
        def release(): raise ExpectedSkip("no release")
        def test_called(): pytest.skip("no etcd")
        @pytest.mark.skipif(True, reason="no haproxy")
        def test_marked(): pass
        def test_expected(release): pass
        def test_expected_again(release): pass
    """
    assert run_pytest(source).returncode == 0
    in_ci = run_pytest(source, ci="true")
    assert outcomes(in_ci) == {"called": "FAILED", "marked": "ERROR", "expected": "SKIPPED", "expected_again": "SKIPPED"}
    assert in_ci.returncode == 1 and "no etcd" in in_ci.stdout and "no release" in in_ci.stdout
    whole_file = run_pytest("pytest.importorskip('no_such_module')", ci="true")
    assert whole_file.returncode == 2 and "unexpected skip" in whole_file.stdout


def test_a_timeout_prints_the_logs_and_the_run_goes_on(run_pytest):
    result = run_pytest("""
        import time
        def hang(directory, line):
            (directory / "logs").mkdir(parents=True)
            (directory / "logs/node-1.log").write_text(line.upper())
            time.sleep(60)
        @pytest.fixture(scope="module")
        def shared(tmp_path_factory): hang(tmp_path_factory.mktemp("shared"), "stuck in setup")
        @pytest.mark.timeout(2)
        def test_call(tmp_path): hang(tmp_path / "cluster", "stuck in call")
        @pytest.mark.timeout(2)
        def test_setup(shared): pass
        @pytest.fixture
        def stuck(): yield; time.sleep(60)
        @pytest.mark.timeout(2)
        def test_teardown(stuck): assert False
        def test_z(): pass
    """)
    assert outcomes(result) == {"call": "FAILED", "setup": "ERROR", "teardown": "ERROR", "z": "PASSED"}
    assert "STUCK IN CALL" in result.stdout and "STUCK IN SETUP" in result.stdout


def test_the_gate_and_the_parts_run_each_test_once(run_pytest):
    source = """
        @pytest.fixture(scope="module")
        def shared(): pass
        @pytest.mark.extended_cases("2", "3")
        @pytest.mark.parametrize("number", range(4))
        def test_own(number): pass
        @pytest.mark.long
        @pytest.mark.parametrize("number", [1, 0])
        def test_shared(shared, number): pass
    """
    assert list(outcomes(run_pytest(source, "-m", "not (extended or long)"))) == ["own[0]", "own[1]"]
    parts = [run_pytest(source, "-m", "extended or long", "--part", f"{number}/4") for number in (1, 2, 3, 4)]
    assert [list(outcomes(part)) for part in parts] == [["shared[1]", "shared[0]"], ["own[2]"], ["own[3]"], []]
    assert [part.returncode for part in parts] == [0] * 4
    refused = run_pytest(source, "--part", "5/4")
    assert refused.returncode == 4 and "'5/4' is not k/n" in refused.stderr


def test_parts_are_balanced_by_duration():
    assert divide({"a": 1, "b": 6, "c": 2, "d": 3}, 2) == [["b"], ["d", "c", "a"]]


def test_a_fixture_is_tuned_by_the_markers_of_its_scope(run_pytest):
    result = run_pytest("""
        from harness.tuning import Tuning, current
        pytestmark = pytest.mark.rules("rebalance")
        @pytest.fixture(scope="module")
        def shared(): return current()
        @pytest.fixture
        def own(): return current()
        @pytest.mark.timing
        @pytest.mark.rules("repair")
        @pytest.mark.gray_detection
        @pytest.mark.traffic_detection
        @pytest.mark.handovers
        def test_marked(shared, own):
            assert shared == Tuning(("rebalance",), real_timers=False, real_syncs=False, gray_detection=False, traffic_detection=False,
                                    handovers=False)
            assert own == current() == Tuning(("repair", "rebalance"), real_timers=True, real_syncs=False)
        @pytest.mark.shipped_defaults
        def test_shipped(own): assert own == Tuning() and set(own.environment) == {"KVCONTROLLERD_DISK_NOTICE_PERCENT"}
        @pytest.mark.long
        def test_long(own): assert own == Tuning(gray_detection=False, traffic_detection=False, handovers=False)
    """, "-m", "")
    assert outcomes(result) == {"marked": "PASSED", "shipped": "PASSED", "long": "PASSED"}, result.stdout


def test_a_playground_starts_without_automation(fresh_cluster):
    values = {setting["name"]: setting["value"] for setting in fresh_cluster.json("config", "list")["settings"]}
    assert [values[name] for name in ("split.hot", "rebalance", "repair.after")] == ["off", "off", "10m"]
