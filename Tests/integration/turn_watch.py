"""How much work nodes do in one turn of their loops, in which they answer nobody."""

import re
import threading
from pathlib import Path

from harness.threads import thread_files
from test_metrics import fetch


class TurnWatch:
    """Looks on while it is entered. It counts time of the processor, so a machine that has other work adds nothing."""

    def __init__(self, cluster):
        #: By name of the node and number of the turn, of long ones: it took at least so many seconds.
        self.seconds = {}
        self._nodes = cluster.info["nodes"]
        self._end = threading.Event()
        self._thread = threading.Thread(target=self._watch)

    def __enter__(self):
        self._thread.start()
        return self

    def __exit__(self, *details):
        self._end.set()
        self._thread.join()

    def work_of(self, function, *arguments):
        """Seconds that all loops work while it runs."""
        loops = [loop_thread(node) for node in self._nodes]
        before = sum(map(worked, loops))
        function(*arguments)
        return sum(map(worked, loops)) - before

    def _watch(self):
        loops = {node["name"]: loop_thread(node) for node in self._nodes}
        #: The turn that was seen last, and the work that was done when it was first seen.
        seen = {}
        while not self._end.wait(0.05):
            for node in self._nodes:
                name = node["name"]
                before, turn, after = worked(loops[name]), turns(node), worked(loops[name])
                if seen.get(name, (None,))[0] == turn:
                    self.seconds[name, turn] = before - seen[name][1]
                else:
                    seen[name] = turn, after


def loop_thread(node):
    """Threads that it starts inherit its name."""
    tasks = f"/proc/{node['pid']}/task"
    return next(Path(tasks, stat.split()[0]) for name, stat in thread_files(node["pid"], "comm", "stat")
                if name == "loop\n")


def worked(thread):
    return int((thread / "schedstat").read_text().split()[0]) / 1e9


def turns(node):
    return re.search(rb"^kv_loop_turns_total (\S+)", fetch(node, "/metrics")[2], re.MULTILINE)[1].decode()
