"""Starts splits and replaces of the benchmark table, and follows their progress."""

import argparse
import contextlib
import time
from collections.abc import Callable, Iterator
from typing import Any, NamedTuple

from admin_client import AdminClient
from conftest import Cluster

TABLE = "bench"
KEY_BYTES = 16
TIMEOUT_SECONDS = 3_600

#: An operation, as `kvctl ops show -o json` prints it.
Status = dict[str, Any]


class Outcome(NamedTuple):
    seconds: float
    #: The first remaining time that was predicted from a quarter on, beside the actual one.
    estimate: str
    #: The duration of each step.
    steps: str


def positive(text: str) -> int:
    if not text.isdecimal() or int(text) == 0:
        raise argparse.ArgumentTypeError(f"'{text}' is not a positive integer")
    return int(text)


def key(number: int) -> str:
    """The format of kvbench."""
    return f"{number:0{KEY_BYTES}}"


def members(group: dict[str, Any]) -> list[str]:
    return [replica["node"] for replica in group["replicas"]]


def spare(cluster: Cluster) -> str:
    return str(next(node["name"] for node in cluster.info["nodes"] if node["spare"]))


def replace_command(cluster: Cluster) -> list[object]:
    """Replaces a follower of the table's group with the spare."""
    group = cluster.group_of(TABLE)
    follower = next(node for node in members(group) if node != group["leader"])
    return ["replace", "--group", group["id"], "--replica", follower, "--with", spare(cluster)]


def split_command(cluster: Cluster, records: int, copies: bool = True) -> list[object]:
    """Moves the upper half of the table to another group. Unless `copies` is false, it copies even on shared disks."""
    source = cluster.group_of(TABLE)
    target = next((group["id"] for group in cluster.groups()
                   if group["id"] != source["id"] and group["engine"] == source["engine"]), "new")
    flags = ["--copy"] if copies else []
    return ["split", TABLE, "--at", key(records // 2), "--to", target, *flags]


def poll(address: str, operation: int) -> Iterator[Status]:
    """Survives a restart of the controller. Running kvctl this often would take much of a core."""
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while time.monotonic() < deadline:
        with contextlib.suppress(ConnectionError), AdminClient(address) as client:
            while time.monotonic() < deadline and (reply := client.call("ops.show", operation=operation))["ok"]:
                yield reply["result"]["operation"]
                time.sleep(0.1)
        time.sleep(0.1)
    raise TimeoutError(f"operation {operation} did not finish within {TIMEOUT_SECONDS} s")


def operate(cluster: Cluster, command: list[object], size: int,
            observe: Callable[[Status], None] = lambda _: None) -> Outcome:
    """Runs an operation that copies `size` bytes to its end. The duration is the controller's."""
    status = cluster.json(*command, "--no-wait")
    step_starts = {status["step"]: status["startedAt"] / 1e3}
    first_estimate = None
    updates = poll(cluster.daemons["controller-1"]["rpc"], status["id"])
    while not (status := next(updates))["finished"]:
        step_starts.setdefault(status["step"], time.time())
        share = (status.get("bytesDone") or 0) / size
        if first_estimate is None and share >= 0.25 and status.get("secondsLeft") is not None:
            milliseconds = status["millisecondsLeft"]
            first_estimate = time.time(), milliseconds / 1e3, min(share, 1)
        observe(status)
    assert status["step"] == "done", f"{status}\n{cluster.log_tails()}"
    end, estimate = status["endedAt"] / 1e3, "none"
    if first_estimate:
        moment, predicted, share = first_estimate
        if (left := end - moment) > 0:
            estimate = f"{predicted:.1f} s for {left:.1f} s ({predicted / left - 1:+.0%}) at {share:.0%}"
    step_ends = [*step_starts.values(), end][1:]
    steps = (f"{step} {stop - start:.1f}" for (step, start), stop in zip(step_starts.items(), step_ends, strict=True))
    return Outcome(end - status["startedAt"] / 1e3, estimate, ", ".join(steps))
