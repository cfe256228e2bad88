"""Reads the metrics and the OpenAPI document of running daemons, for scripts/reference.py."""

import contextlib
import json
import re
import subprocess
import tempfile
import time
import urllib.request
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any


@dataclass
class Family:
    kind: str
    help: str
    #: The values of each label, in the order of their first series.
    labels: dict[str, list[str]] = field(default_factory=dict)
    has_series: bool = False


Families = dict[str, Family]


@dataclass
class Daemons:
    """What the daemons of new clusters without a backup report about themselves."""

    node: Families
    router: Families
    active: Families
    standby: Families
    #: A controller that keeps its metadata in etcd.
    on_etcd: Families
    openapi: dict[str, Any]


def parse(exposition: str) -> Families:
    """All lines of a family follow its HELP and TYPE lines."""
    families = {}
    for name, text, kind, samples in re.findall(r"^# HELP (\w+) (.*)\n# TYPE \1 (\w+)\n((?:[^#\n].*\n)*)", exposition, re.MULTILINE):
        family = families[name] = Family(kind, text, has_series=bool(samples))
        for label, value in re.findall(r'[{,](\w+)="((?:[^"\\]|\\.)*)"', samples):
            if label != "le" and value not in family.labels.setdefault(label, []):
                family.labels[label].append(value)
    return families


def fetch(daemon: dict[str, Any], path: str) -> str:
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with opener.open(f"http://{daemon['admin']}{path}", timeout=30) as response:
        return str(response.read().decode())


@contextlib.contextmanager
def playground(binaries: Path, port_base: int, *flags: str) -> Iterator[dict[str, Any]]:
    with tempfile.TemporaryDirectory() as scratch:
        directory = Path(scratch, "playground")

        def kvctl(*words: str) -> subprocess.CompletedProcess[str]:
            return subprocess.run([binaries / "kvctl", "playground", *words, "--dir", directory],
                                  capture_output=True, text=True, check=False)

        try:
            started = kvctl("up", "--detach", "--port-base", str(port_base), *flags)
            if started.returncode != 0:
                raise RuntimeError(f"the playground did not start:\n{started.stderr}")
            yield json.loads((directory / "playground.json").read_text())
        finally:
            kvctl("down", "--wipe", "--yes")


def read(binaries: Path, port_base: int, may_be_empty: Callable[[str], bool]) -> Daemons:
    """Some series appear only seconds after startup. This waits for all but those of `may_be_empty` families."""
    with playground(binaries, port_base, "--metadata", "etcd", "--nodes", "1", "--replicas", "1") as cluster:
        on_etcd = parse(fetch(cluster["controllers"][0], "/metrics"))
    with playground(binaries, port_base, "--controllers", "3", "--nodes", "3") as cluster:
        deadline = time.monotonic() + 30
        while True:
            pages = [(fetch(controller, "/metrics"), controller) for controller in cluster["controllers"]]
            pages.sort(key=lambda page: "\nkvcontroller_serving 1\n" in page[0])
            standby, active = parse(pages[0][0]), parse(pages[-1][0])
            node, router = (parse(fetch(cluster[role][0], "/metrics")) for role in ("nodes", "routers"))
            missing = [name for families in (node, router, active) for name, family in families.items()
                       if not family.has_series and not may_be_empty(name)]
            if not missing:
                openapi = json.loads(fetch(pages[-1][1], "/api/v1/openapi.json"))
                return Daemons(node, router, active, standby, on_etcd, openapi)
            if time.monotonic() > deadline:
                raise RuntimeError(f"these metrics have no series, so declare their labels in DECLARED_LABELS: {missing}")
            time.sleep(0.2)
