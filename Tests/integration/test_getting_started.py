"""A newcomer types the README and then docs/start.md, on one playground."""

import os
import re
import subprocess
from collections import Counter

import pytest
from conftest import BINARIES, REPOSITORY, Cluster, wait_for
from console_blocks import blocks

PAGES = [REPOSITORY / "README.md", REPOSITORY / "docs/start.md"]
#: The reader repeats these until they show what the page does.
REPEATED = ("kvctl cluster why", "kvctl load who", "kvctl shard list", "kvctl backup now")


def gist(line):
    """A line without the times, counts and sizes that differ between runs. Node names stay."""
    return " ".join(re.sub(r"(?<!node-)\b\d[\d.]*( (B|KiB)\b)?", "N", line).split())


class Terminal:
    """Runs the commands of a page in a directory that stands for the checkout."""

    def __init__(self, cluster):
        self.cluster = cluster
        self.directory = cluster.directory.parent
        self.environment = os.environ | cluster.tuning.environment
        (self.directory / ".build").mkdir()
        (self.directory / ".build/release").symlink_to(BINARIES)

    def type(self, command):
        text = re.sub(r"\b70(00|20)\b", lambda port: str(self.cluster.port_base + int(port[1])), command.text)
        # redis-cli formats its replies like this only on a terminal.
        text = text.replace("redis-cli ", "redis-cli --no-raw ")
        exports = text.startswith("export ")
        result = subprocess.run(["bash", "-c", f"{text}; env -0" if exports else text], cwd=self.directory,
                                env=self.environment, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE,
                                stderr=subprocess.STDOUT, text=True, timeout=120, check=False)
        transcript = f"$ {text}\n{result.stdout}"
        assert result.returncode == 0, transcript
        if exports:
            self.environment = dict(entry.split("=", 1) for entry in result.stdout.split("\0") if entry)
        # Lines that differ only in their numbers must be printed as often as the page shows them.
        shown = Counter(gist(line) for line in command.shown if line != "...")
        assert not shown - Counter(map(gist, result.stdout.splitlines())), transcript
        return True


@pytest.mark.shipped_defaults
def test_the_readme_and_the_next_page_work_in_sequence(tmp_path):
    cluster = Cluster(tmp_path / "playground")
    try:
        cluster.up()
        cluster.wait_until_risen()
        terminal = Terminal(cluster)
        for page in PAGES:
            commands = [command for _, block in blocks(page) for command in block]
            assert len(commands) >= 5, page
            for command in commands:
                if command.text.startswith(REPEATED):
                    wait_for(lambda command=command: terminal.type(command), 60, command.text)
                else:
                    terminal.type(command)
    finally:
        cluster.down("--wipe", "--yes")
