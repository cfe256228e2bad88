"""Five incidents made on purpose (docs/operate/troubleshoot.md): from the first page of the console to the cause and its way out in at
most three clicks, and the same with at most three commands of kvctl."""

import subprocess

import pytest
from conftest import BINARIES, Cluster, preloadable, wait_for
from playwright.sync_api import expect
from test_console import EXPECT_TIMEOUT_MS, chromium  # noqa: F401

pytestmark = [pytest.mark.rules, pytest.mark.real_timers]

EVENING = -16 * 3_600 * 10**9
MOST = 3


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    """Yesterday evening somebody switched repair off, and forgot it."""
    directory = tmp_path_factory.mktemp("incidents")
    cluster = Cluster(directory / "cluster", "--zones", "3", "--nodes", "7", environment={
        "LD_PRELOAD": str(preloadable("shifted_clock", directory)), "CLOCK_SHIFT": str(EVENING)})
    cluster.up()
    for words in (("table", "create", "orders"), ("config", "set", "repair", "off")):
        done = cluster.kvctl(*words)
        assert done.returncode == 0, done.stderr
    # Now, for a write on a busy machine may take longer than what the first incident is about.
    client = cluster.redis(timeout=30)
    client.hset("orders", "a", "1")
    client.execute_command("KV.CREATE", "events")
    for start in range(0, 12_000, 500):
        client.hset("events", mapping={f"e{number:06}": "v" * 4_000 for number in range(start, start + 500)})
    cluster.down()
    # Every machine answers a whole table in a tenth of a second, or later.
    cluster.environment = {"KVROUTER_SLOW_REQUEST": "100ms"}
    cluster.up()
    yield cluster
    cluster.down()


class Operator:
    """Somebody with a browser and a terminal, who counts."""

    def __init__(self, cluster, page):
        self.cluster, self.page = cluster, page
        self.clicks = self.commands = 0

    def sees(self, text, where="main"):
        expect(self.page.locator(where)).to_contain_text(text)

    def clicks_on(self, locator):
        self.clicks += 1
        assert self.clicks <= MOST
        locator.first.click()

    def types(self, *words):
        self.commands += 1
        assert self.commands <= MOST
        return self.cluster.kvctl(*words).stdout


@pytest.fixture
def operator(cluster, chromium):  # noqa: F811
    page = chromium.new_page(viewport={"width": 1280, "height": 800})
    page.set_default_timeout(10_000)
    expect.set_options(timeout=10_000)

    def look():
        page.goto(f"http://{cluster.info['controllers'][0]['admin']}/console/")
        return Operator(cluster, page)

    yield look
    expect.set_options(timeout=EXPECT_TIMEOUT_MS)
    page.close()


@pytest.mark.extended
def test_one_reads_a_whole_table(cluster, operator):
    client = cluster.redis(timeout=30, client_name="analytics")
    assert len(client.hgetall("events")) == 12_000
    one = operator()
    one.sees("hgetall events analytics", "[data-key=slow]")
    one.clicks_on(one.page.get_by_role("link", name="hgetall events"))
    one.clicks_on(one.page.locator(".request summary").filter(has_text="hgetall"))
    one.sees("Use HSCAN")
    one.sees("analytics")
    assert "hgetall events: ok" in one.types("load", "slow", "--table", "events")
    wait_for(lambda: any(client["name"] == "analytics" for client in cluster.json("load", "who")["clients"]), what="the router's next report")
    assert "analytics" in one.types("load", "who")


@pytest.mark.extended
def test_one_key_is_hot(cluster, operator):
    bench = subprocess.Popen(
        [BINARIES / "kvbench", f"--port={cluster.resp_port}", "--table=orders", "--workload=get", "--single-hot-key",
         "--records=1000", "--rate=400", "--connections=8", "--duration=60s"], stdout=subprocess.DEVNULL)
    try:
        wait_for(lambda: any(one["code"] == "RK050" for one in cluster.json("doctor")["findings"]), what="the hot key")
        one = operator()
        one.sees("the key 0000000000000500 of table orders takes", "[data-key=load]")
        one.clicks_on(one.page.locator("[data-key=load]").get_by_role("link", name="RK050"))
        assert "a hot key cannot be split" in one.types("doctor")
        assert "0000000000000500" in one.types("load", "top", "--once")
    finally:
        bench.kill()
        bench.wait()


@pytest.mark.extended
def test_a_leader_hangs(cluster, operator):
    # Of a router's first write since the nodes started, the next leader cannot tell what became.
    cluster.redis().hset("orders", "a", "1")
    leader = cluster.group_of("orders")["leader"]
    cluster.pause(leader)
    try:
        cluster.redis().hset("orders", "a", "2")
        one = operator()
        one.sees("its connection is still open, so the process or its machine hangs", ".banner")
        one.clicks_on(one.page.locator(".banner").get_by_role("link", name=leader))
        one.clicks_on(one.page.get_by_role("button", name="Replace"))
        one.sees(f"kvctl replace {leader}", "dialog code.line")
        assert f"{leader} is" in one.types("doctor").splitlines()[1], "the cause comes first"
        assert f" at {leader}" in one.types("load", "slow", "--table", "orders")
        assert f"replaces {leader}" in one.types("replace", leader, "--dry-run")
    finally:
        cluster.resume(leader)
    cluster.wait_until_healthy()


@pytest.mark.extended
def test_a_rack_is_lost(cluster, operator):
    lost = [node["name"] for node in cluster.json("node", "list")["nodes"] if node["zone"] == "zone-2"]
    holder = next(node["name"] for node in cluster.json("node", "list")["nodes"] if node["name"] in lost and node["replicas"])
    cluster.kill(*lost)
    wait_for(lambda: cluster.kvctl("status").returncode == 5, what="the verdict")
    text = f"no node of zone zone-2 sends heartbeats: {', '.join(lost)}"
    wait_for(lambda: text in cluster.kvctl("doctor").stdout, what="the finding")
    one = operator()
    one.sees(text, ".banner")
    one.clicks_on(one.page.locator(".banner").get_by_role("link", name="zone-2"))
    expect(one.page.locator("[data-key='zone zone-2']").locator(".zone-node.bad, .zone-node.warn")).to_have_count(len(lost))
    assert text in one.types("doctor").splitlines()[1]
    assert "# not now: no node of its zone sends heartbeats" in cluster.kvctl("debug", "runbook", "RK020", "node", holder).stdout
    for name in lost:
        cluster.start(name)
    cluster.wait_until_healthy()


@pytest.mark.extended
def test_a_setting_of_yesterday_evening(cluster, operator):
    lost = next(replica["node"] for replica in cluster.group_of("orders")["replicas"] if replica["role"] == "follower")
    cluster.kill(lost)
    wait_for(lambda: cluster.kvctl("status").returncode == 5, what="the verdict")
    one = operator()
    assert "automatic repair is off" in one.types("doctor")
    assert "repair is off now, was auto" in one.types("cluster", "events", "--since", "yesterday")
    one.sees("repair is off now, was auto", "[data-key=changes]")
    one.clicks_on(one.page.get_by_role("button", name="Revert"))
    one.sees("kvctl config set repair auto", "dialog code.line")
    one.clicks_on(one.page.get_by_role("button", name="Apply"))
    wait_for(lambda: lost not in [replica["node"] for replica in cluster.group_of("orders")["replicas"]], 60, "the repair")
