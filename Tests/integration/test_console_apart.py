"""The console apart from the acting controller: forecasts in a process of their own, and pages while none acts."""

import os
import re
import signal
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from conftest import Cluster, is_alive, wait_for
from test_console_server import Browser, acting, rows

pytestmark = pytest.mark.rules

QUESTION = {"nodes": [], "controllers": [], "full": [], "added": 0, "load": [], "data": [], "settings": []}
#: Keeps a process busy for a while.
YEARS = QUESTION | {"seconds": 5 * 365 * 86_400, "load": [{"percent": 200}]}
#: In the paths of all disks. The mark behind the bracket makes one character of both.
MARKUP = "<\u0338<img src=x>&amp'"


@pytest.fixture(scope="module")
def small(tmp_path_factory):
    cluster = Cluster(tmp_path_factory.mktemp("apart") / MARKUP, "--nodes", "3")
    try:
        cluster.up()
        yield cluster
    finally:
        cluster.kvctl("playground", "down")


@pytest.fixture
def whole(small):
    """The same, with its controller running."""
    if not is_alive(small.pid("controller-1")):
        small.start("controller-1")
    small.wait_until_healthy()
    return small


def children(pid):
    """Those that have begun their work: they call themselves `forecast`."""
    found = []
    for task in Path(f"/proc/{pid}/task").iterdir():
        try:
            found += [int(child) for child in (task / "children").read_text().split()
                      if Path(f"/proc/{child}/comm").read_text() == "forecast\n"]
        except OSError:
            pass
    return found


def stop(pid):
    """Whether it was at its work, and stands still now."""
    try:
        # It has a second thread once it has read the question.
        if len(os.listdir(f"/proc/{pid}/task")) < 2:
            return False
        os.kill(pid, signal.SIGSTOP)
        wait_for(lambda: not is_alive(pid) or "T (stopped)" in Path(f"/proc/{pid}/status").read_text())
    except OSError:
        return False
    return is_alive(pid)


class Held:
    """A forecast whose process is stopped in the middle of its work."""

    def __init__(self, cluster):
        self.controller = acting(cluster)
        self.parent = cluster.pid(self.controller["name"])
        self.browser = Browser(self.controller["admin"], timeout=200)
        self.asker, self.answer = ThreadPoolExecutor(1), None
        self.pid = wait_for(self.catch, what="the process of a forecast")

    def catch(self):
        if self.answer is None or self.answer.done():
            self.answer = self.asker.submit(self.browser.call, "forecast", question=YEARS, lose=[], fill=[], page=7)
        return next(filter(stop, children(self.parent)), None)


def test_a_forecast_that_dies_takes_nothing_along(whole):
    held = Held(whole)
    place = Path(f"/proc/{held.pid}")
    try:
        files = {one.name: os.readlink(one).partition(":")[0] for one in (place / "fd").iterdir()}
        assert files == {"0": "pipe", "1": "pipe", "2": "pipe"}
        assert re.fullmatch(r"(LD_LIBRARY_PATH=[^\0]*\0)?", (place / "environ").read_text())
        assert os.getpriority(os.PRIO_PROCESS, held.pid) == 19
        assert os.getpriority(os.PRIO_PROCESS, held.parent) == os.getpriority(os.PRIO_PROCESS, 0)
        limits = (place / "limits").read_text()
        assert re.search(r"core file size +0 +0", limits) and re.search(r"data size +\d+", limits)
        assert (place / "oom_score_adj").read_text() == "1000\n"
        assert held.browser.call("status")["ok"]
    finally:
        os.kill(held.pid, signal.SIGKILL)
    answer = held.answer.result()
    assert answer["code"] == "unavailable", answer
    assert "its process was ended by signal 9" in answer["message"] and "kvctl cluster whatif" in answer["message"]
    assert not place.exists(), "no zombie stays"
    assert is_alive(held.parent)
    assert "a forecast failed" in (whole.directory / f"logs/{held.controller['name']}.log").read_text()
    nodes = held.browser.call("forecast", question=QUESTION, lose=["node-1"], fill=[])["result"]["nodes"]
    assert [one["name"] for one in nodes if one["state"] == "lost"] == ["node-1"]


def test_the_next_question_of_a_page_ends_its_forecast(whole):
    held = Held(whole)
    assert Browser(held.controller["admin"], timeout=100).call("forecast", question=QUESTION, lose=["node-1"], fill=[], page=7)["ok"]
    assert "superseded by a newer request" in held.answer.result()["message"] and not is_alive(held.pid)


@pytest.mark.long
def test_a_forecast_that_does_not_end_is_ended(whole):
    held = Held(whole)
    assert "the simulation timed out after 140 s" in held.answer.result()["message"]
    assert not Path(f"/proc/{held.pid}").exists()


def test_a_forecast_ends_with_its_controller(whole):
    held = Held(whole)
    # Instead of the controller, so that the process neither ends at a broken pipe nor could have answered unseen.
    with open(f"/proc/{held.pid}/fd/1", "rb") as output:
        whole.kill(held.controller["name"])
        os.kill(held.pid, signal.SIGCONT)
        assert output.read() == b""
    wait_for(lambda: not is_alive(held.pid), what="the end of the forecast")


def place_of(daemon):
    """Where it sends a browser."""
    return Browser(daemon["admin"]).ask("GET", "/console")[1]["Location"]


def page_of(daemon):
    """Its own page; empty while it sends browsers on."""
    status, header, body = Browser(daemon["admin"]).ask("GET", "/console/")
    if status != 200:
        return ""
    assert header["Content-Type"] == "text/html; charset=utf-8" and "default-src 'none'" in header["Content-Security-Policy"]
    return body.decode()


@pytest.mark.long
def test_nobody_is_sent_to_a_controller_that_is_frozen(whole):
    node = whole.daemons["node-1"]
    wait_for(lambda: place_of(node), what="the way to the console")
    whole.pause("controller-1")
    try:
        wait_for(lambda: "controller-1 was active, and no longer responds" in page_of(node), what="the node's own page")
    finally:
        whole.resume("controller-1")
    wait_for(lambda: place_of(node), what="the way to the console again")


def test_a_node_shows_what_it_knows_while_none_acts(whole):
    """The last one: it leaves the cluster without most of its nodes."""
    node, other, controller = (whole.daemons[name] for name in ("node-1", "node-2", "controller-1"))
    wait_for(lambda: place_of(node) == f"http://{controller['admin']}/console/", what="the way to the console")
    whole.kill("controller-1")

    def served():
        page = page_of(node)
        assert "node-1 cannot reach an active controller" in page and "Clients are served" in page
        groups = rows(page, "Groups")
        assert groups and all(leader.startswith("node-") and sorted(peers.split(", ")) == ["node-2", "node-3"]
                              for _, _, leader, peers in groups)
        return page
    page = wait_for(served, what="the node's own page")
    assert re.search(r"reached none since \d{4}-\d\d-\d\d \d\d:\d\d:\d\d UTC \(\d+ s ago\)", page)
    assert [address for address, _ in rows(page, "Known controllers")] == [controller["rpc"]]
    assert f"kvctl status --nodes {node['rpc']} --controllers 127.0.0.1:" in page and "KVControllerNotServing" in page
    assert f'<a href="http://{other["admin"]}/console/">node-2</a>' in page
    assert [MARKUP in path for path, *_ in rows(page, "Disks")] == [True]
    assert "<img" not in page and "<\u0338" not in page

    whole.kill("node-2", "node-3")

    def stopped():
        page = page_of(node)
        assert "Not all clients are served" in page
        assert [state for _, _, state in rows(page, "Other nodes")] == ["not reached"] * 2
        return {leader for _, _, leader, _ in rows(page, "Groups")} == {"none"}
    wait_for(stopped, what="groups without a leader")
