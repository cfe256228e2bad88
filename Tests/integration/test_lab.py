"""The lab itself: isolation and cleanup."""

import os
import subprocess
import sys
from pathlib import Path

import pytest
from conftest import is_alive, wait_for
from harness.skips import require_privileges
from lab import Lab
from machines import Machines

pytestmark = pytest.mark.extended


def test_two_labs_share_nothing_and_files_survive_a_reboot(tmp_path):
    with Lab(tmp_path / "one", 1) as one, Lab(tmp_path / "two", 1) as two:
        assert one.operator.sh("id -un; ssh db1 'hostname; id -un; sudo -n id -un'").split() == [
            "anna", "db1", "deploy", "root"]
        one.operator.sh("ssh 10.0.0.1 sudo touch /etc/lab-marker")
        one.reboot("db1")
        assert one["db1"].path("/etc/lab-marker").exists()
        two.operator.sh("ssh 10.0.0.1 test ! -e /etc/lab-marker")
        assert not Path("/etc/lab-marker").exists()


def test_a_lab_ends_when_its_owner_is_killed(tmp_path):
    require_privileges()
    script = "import lab, sys\nwith lab.Lab(sys.argv[1], 1): print('ready', flush=True); input()"
    with subprocess.Popen([sys.executable, "-c", script, tmp_path], stdin=subprocess.PIPE, stdout=subprocess.PIPE,
                          env=os.environ | {"PYTHONPATH": os.pathsep.join(sys.path)}) as owner:
        assert owner.stdout.readline() == b"ready\n"
        inside = Machines.load(tmp_path)["db1"].processes()
        children = [int(pid) for pid in Path(f"/proc/{owner.pid}/task/{owner.pid}/children").read_text().split()]
        assert inside and children
        owner.kill()
    wait_for(lambda: not any(map(is_alive, inside + children)), what="the end of all processes")
