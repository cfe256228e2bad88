"""Slows daemons down by stopping them again and again, much as a CPU quota would."""

import contextlib
import os
import signal
import threading
import time


@contextlib.contextmanager
def throttled(cluster, *names, stopped=0.15, running=0.02):
    """The daemons alternate between `stopped` and `running` seconds."""
    pids, done = [cluster.pid(name) for name in names], threading.Event()

    def throttle():
        while not done.wait(running):
            for pid in pids:
                os.kill(pid, signal.SIGSTOP)
            time.sleep(stopped)
            for pid in pids:
                os.kill(pid, signal.SIGCONT)

    thread = threading.Thread(target=throttle)
    thread.start()
    try:
        yield
    finally:
        done.set()
        thread.join()
