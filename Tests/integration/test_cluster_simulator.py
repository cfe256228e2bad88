"""How `kvsim cluster` reports failures and limits its time."""

import os
import signal
import subprocess
from pathlib import Path

from conftest import BINARIES, run, wait_for

SHORT = ["cluster", "--seed", "3", "--seconds", "2"]


def test_keep_going_continues_after_a_failure():
    canary = ["--only", "killAllNodes", "--canary", "lyingDisk"]
    result = run("kvsim", *SHORT, *canary, "--seeds", "2", "--keep-going", "--verbose")
    assert result.returncode == 1
    assert "seed 3: failed" in result.stdout and "seed 4: " in result.stdout
    assert "(seeds 3" in result.stdout


def test_a_budget_ends_the_search():
    result = run("kvsim", *SHORT, "--seeds", "1000000", "--budget", "1")
    assert result.returncode == 0, result.stdout


def test_a_crash_is_reported_with_its_seed():
    command = [BINARIES / "kvsim", "cluster", "--seed", "3", "--seconds", "100", "--whole"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as parent:
        children = Path(f"/proc/{parent.pid}/task/{parent.pid}/children")
        wait_for(children.read_text, what="the run's process")
        os.kill(int(children.read_text()), signal.SIGKILL)
        output, _ = parent.communicate()
    assert parent.returncode == 1
    assert "seed 3 broke crash" in output
