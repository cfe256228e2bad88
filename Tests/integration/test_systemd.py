"""The packages under real systemd, booted in a container by systemd/boot.sh. The checks of systemd/checks.py
run there one after the other, and those of systemd/runbook_checks.py in another; here is one test for each."""

import json
import os
import re
import shutil
import signal
import subprocess
from pathlib import Path

import pytest
from conftest import REPOSITORY
from harness.releases import packages_of, require_release
from harness.versions import LATEST
from harness.skips import require_privileges

HERE = Path(__file__).parent
SECONDS = 1_200
pytestmark = pytest.mark.timeout(SECONDS + 120)


def checks(module):
    return re.findall(r"^@check\ndef (\w+)", (HERE / f"systemd/{module}.py").read_text(), re.M)


def run_checks(module, packages, directory, released=()):
    require_privileges()
    (directory / "module").write_text(module)
    (directory / "packages").mkdir()
    for package in packages.glob("*.deb"):
        shutil.copy(package, directory / "packages")
    (directory / "released").mkdir()
    for package in released:
        shutil.copy(package, directory / "released")
    for file in (*(HERE / "systemd").glob("*.py"), HERE / "console_blocks.py"):
        shutil.copy(file, directory)
    shutil.copytree(REPOSITORY / "Runbooks", directory / "Runbooks")
    shutil.copytree(REPOSITORY / "debian/tests", directory / "debian/tests")
    compiler = shutil.which("cc") or shutil.which("clang")
    if compiler is None:
        pytest.skip("no C compiler for the library that stalls calls")
    subprocess.run([compiler, "-shared", "-fPIC", "-O1", "-o", directory / "stalled_calls.so",
                    HERE / "stalled_calls.c", "-ldl"], check=True)
    boot = subprocess.Popen([HERE / "systemd/boot.sh", directory, HERE / "systemd/prepare-checks.sh",
                             f"--bind={directory}:/out", "--private-network", "systemd.unit=checks.target"],
                            stdout=subprocess.PIPE, text=True, start_new_session=True)
    try:
        word, _ = boot.communicate(timeout=SECONDS)
    except subprocess.TimeoutExpired:
        word = f"not done after {SECONDS} s"
    finally:
        if boot.poll() is None:
            os.killpg(boot.pid, signal.SIGKILL)
            boot.wait()
    if boot.returncode == 77:
        pytest.skip(f"systemd cannot be booted here: {word.strip()}")
    if not (directory / "checks.log").exists():
        console = (directory / "console.log").read_text().strip().splitlines()
        pytest.fail(f"no systemd came up in the container: {(console or [word])[-1]}")
    file = directory / "results.json"
    assert file.exists(), f"{word}\n{(directory / 'console.log').read_text()[-4000:]}"
    return json.loads(file.read_text())


@pytest.fixture(scope="module")
def results(packages, tmp_path_factory):
    return run_checks("checks", packages, tmp_path_factory.mktemp("systemd"))


@pytest.fixture(scope="module")
def runbook_results(packages, tmp_path_factory):
    return run_checks("runbook_checks", packages, tmp_path_factory.mktemp("systemd"))


@pytest.mark.parametrize("name", checks("checks"))
def test_under_systemd(name, results):
    assert_passed(name, results)


@pytest.mark.parametrize("name", checks("runbook_checks"))
@pytest.mark.extended
def test_runbooks_under_systemd(name, runbook_results):
    assert_passed(name, runbook_results)


@pytest.mark.extended
def test_released_programs_come_back_and_are_upgraded_again(packages, tmp_path):
    require_release(LATEST)
    results = run_checks("upgrade_checks", packages, tmp_path, packages_of(LATEST))
    for name in {*results, "removal_stops_and_purge_keeps_the_data"}:
        assert_passed(name, results)


def assert_passed(name, results):
    assert name in results, "the container ended before this check"
    assert results[name]["passed"], results[name]["text"]
    # Figures, for those who ask pytest for them with -rP.
    print(results[name]["text"])


@pytest.mark.extended
def test_packages_have_no_errors(packages):
    if not shutil.which("lintian"):
        pytest.skip("no lintian")
    changes = next(packages.glob("*.changes"))
    found = subprocess.run(["lintian", "--no-cfg", "--allow-root", "--fail-on", "error", changes],
                           capture_output=True, text=True)
    assert found.returncode == 0, found.stdout + found.stderr
