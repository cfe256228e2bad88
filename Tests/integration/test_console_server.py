"""The web console's server: who is heard, by which role, and what no page of a stranger can do."""

import html
import http.client
import json
import re
import shutil
import ssl
from pathlib import Path

import pytest
from conftest import Cluster, run, wait_for

pytestmark = pytest.mark.rules("repair")

JSON = {"Content-Type": "application/json"}


class Browser:
    """Somebody at the admin address of a daemon, with what a browser would send along."""

    def __init__(self, address, secure=False, timeout=20):
        self.address, self.secure, self.timeout, self.cookie = address, secure, timeout, None

    def ask(self, method, path, body=None, **fields):
        """The status, the header and the body."""
        if self.secure:
            context = ssl.create_default_context()
            context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
            connection = http.client.HTTPSConnection(self.address, timeout=self.timeout, context=context)
        else:
            connection = http.client.HTTPConnection(self.address, timeout=self.timeout)
        header = {name.replace("_", "-"): value for name, value in fields.items()}
        if self.cookie:
            header["Cookie"] = self.cookie
        try:
            connection.request(method, path, body, header)
            answer = connection.getresponse()
            return answer.status, answer.headers, answer.read()
        finally:
            connection.close()

    def post(self, path, body, **fields):
        status, header, answer = self.ask("POST", f"/console/{path}", json.dumps(body), **JSON | fields)
        if "Set-Cookie" in header:
            self.cookie = header["Set-Cookie"].partition(";")[0]
        return status, json.loads(answer)

    def call(self, verb, **arguments):
        return self.post("call", {"verb": verb, "arguments": arguments})[1]

    def login(self, user, password):
        return self.post("session", {"user": user, "password": password})[1]


@pytest.fixture(scope="module")
def closed(tmp_path_factory):
    """Three controllers that ask for proof, with admin pages by TLS."""
    cluster = Cluster(tmp_path_factory.mktemp("console") / "cluster", "--secure", "--controllers", "3", "--routers", "2",
                      environment={"KVCONTROLLERD_ADMIN_TLS": "true"})
    cluster.up()
    cluster.wait_until_risen()
    for name, role in (("vera", "viewer"), ("otto", "operator"), ("app", "none")):
        added = cluster.kvctl("user", "add", name, "--role", role, "--password-file", "-", input=f"{name}s word")
        assert added.returncode == 0, added.stderr
    yield cluster
    cluster.down()


def acting(cluster):
    return next(one for one in cluster.json("controller", "list")["controllers"] if one["acting"])


@pytest.fixture
def browser(closed):
    return Browser(acting(closed)["admin"], secure=True)


@pytest.fixture
def open_browser(cluster):
    return Browser(cluster.info["controllers"][0]["admin"])


def test_the_files_are_whole_small_and_run_nothing_else(open_browser):
    status, header, _ = open_browser.ask("GET", "/console")
    assert (status, header["Location"]) == (307, "console/")
    waiting, files = ["index"], {}
    while waiting:
        name = waiting.pop()
        status, header, body = open_browser.ask("GET", f"/console/{'' if name == 'index' else name}")
        assert status == 200, name
        assert "default-src 'none'" in header["Content-Security-Policy"] and "unsafe" not in header["Content-Security-Policy"]
        assert header["X-Content-Type-Options"] == "nosniff"
        files[name] = body.decode()
        named = re.findall(r'(?:src|href)="([\w.]+)"|from \'\./([\w.]+)\'', files[name])
        waiting += {one for pair in named for one in pair if one} - set(files) - set(waiting)
    assert {"console.js", "console.css", "heat.js"} <= set(files)
    assert sum(map(len, files.values())) < 300_000
    assert not re.search(r"<script>| on\w+=|style=", files["index"])
    assert not any("innerHTML" in text or re.search(r"https?://(?!www\.w3\.org/)", text) for text in files.values())


def test_the_chart_library_is_that_of_debian(open_browser):
    status, _, body = open_browser.ask("GET", "/console/dygraph.min.js")
    assert (status, body) == (200, Path("/usr/share/javascript/dygraphs/dygraph.min.js").read_bytes())


def test_the_answers_are_those_of_kvctl(cluster, open_browser):
    assert open_browser.call("tables")["result"].keys() == cluster.json("table", "list").keys()
    cluster.wait_until_healthy()
    told = open_browser.call("status")["result"]
    assert told["cluster"] == cluster.json("status")["cluster"] and told["verdict"] == "healthy"
    assert open_browser.call("who")["result"].keys() == cluster.json("load", "who").keys()
    assert open_browser.call("slow")["result"].keys() == cluster.json("load", "slow").keys()
    session = open_browser.post("session", {})[1]["result"]
    assert (session["user"], session["role"]) == (None, "admin"), "as with kvctl"


@pytest.mark.parametrize("fields, status", [
    ({"Origin": "http://evil.example"}, 403), ({"Origin": "null"}, 403), ({"Sec_Fetch_Site": "cross-site"}, 403),
    ({"Sec_Fetch_Site": "same-site"}, 403), ({"Host": "evil.example:80"}, 421), ({"Host": "evil.example"}, 421),
    ({"Content-Type": "text/plain"}, 415), ({"Content-Type": "application/x-www-form-urlencoded"}, 415)])
def test_pages_of_strangers_change_nothing(cluster, open_browser, fields, status):
    request = {"verb": "table.create", "arguments": {"name": "strange"}}
    answer = open_browser.post("call", request, **fields)
    assert answer[0] == status and not answer[1]["ok"], answer
    assert "strange" not in cluster.kvctl("table", "list").stdout


def test_what_is_no_request_is_answered(open_browser):
    for body in ("", "[]", "{", '{"verb":5}', '{"verb":"status","arguments":[]}'):
        status, _, answer = open_browser.ask("POST", "/console/call", body, **JSON)
        assert (status, json.loads(answer)["code"]) == (200, "invalidRequest"), body
    assert open_browser.ask("GET", "/console/call")[0] == 405
    assert open_browser.ask("GET", "/console/../debug/log")[0] in (200, 404)
    assert open_browser.ask("POST", "/console/call", b"x" * 2_000_000, **JSON)[0] == 413
    assert open_browser.ask("POST", "/console/none", "{}", **JSON)[0] == 404


def test_forecasts_have_bounds(open_browser):
    def answer(lose=(), **question):
        whole = {"nodes": [], "controllers": [], "full": [], "added": 0, "load": [], "data": [], "settings": []}
        return open_browser.call("forecast", question=whole | question, lose=list(lose), fill=[])

    most = 2**63 - 1
    for question in ({}, {"added": most}, {"added": -1}, {"seconds": most}, {"away": most}, {"seconds": 0},
                     {"load": [{"percent": most}]}, {"data": [{"percent": most}]}):
        assert answer(**question)["code"] == "invalidRequest", question
    assert "there is no running node" in answer(lose=["node-99"])["message"]
    assert {one["name"]: one["state"] for one in answer(lose=["node-1"])["result"]["nodes"]}["node-1"] == "lost"


def test_a_closed_cluster_wants_a_login(closed, browser):
    status, answer = browser.post("call", {"verb": "status"})
    assert (status, answer["code"]) == (401, "unauthenticated")
    session = browser.post("session", {})[1]["result"]
    assert (session["role"], session["obstacle"]) == (None, None)
    assert browser.login("vera", "wrong")["code"] == "unauthenticated"
    assert browser.login("nobody", "wrong")["code"] == "unauthenticated"
    refused = browser.login("app", "apps word")
    assert refused["code"] == "refused" and "kvctl user set app --role viewer" in refused["message"]
    assert browser.cookie is None
    browser.cookie = "rangekeeper-0=0.0.vera"
    assert browser.post("call", {"verb": "status"})[0] == 401
    # What comes in plain text is not taken for TLS.
    assert Browser(browser.address).ask("GET", "/console/")[0] == 400


def test_roles_and_the_audit_log_have_who_was_proven(closed, browser):
    _, header, _ = browser.ask("POST", "/console/session", json.dumps({"user": "vera", "password": "veras word"}), **JSON)
    assert all(word in header["Set-Cookie"] for word in ("HttpOnly", "SameSite=Strict", "Secure"))
    assert "Path" not in header["Set-Cookie"], "a proxy may have it in any directory"
    assert browser.login("vera", "veras word")["result"]["role"] == "viewer"
    assert browser.call("status")["ok"]
    assert browser.call("who")["result"]["seconds"] > 0, "the controller proves itself to routers and nodes"
    refused = browser.call("table.create", name="veras")
    assert refused["code"] == "refused" and "needs the role operator" in refused["message"]
    other = Browser(browser.address, secure=True)
    assert other.login("otto", "ottos word")["result"]["user"] == "otto"
    assert other.call("table.create", name="ottos")["ok"]
    commands = closed.json("audit", "list")["commands"]
    assert [(one["proven"], one["caller"], one["outcome"]) for one in commands if one["verb"] == "table.create"] == [
        ("user otto", "console", "done")]
    assert {one["proven"] for one in commands if one["verb"] == "console.login"} == {"user vera", "user otto"}
    other.post("session", {"end": True})
    assert other.post("call", {"verb": "status"})[0] == 401
    assert closed.kvctl("certs", "revoke", "user", "vera", "--yes").returncode == 0
    wait_for(lambda: browser.post("call", {"verb": "status"})[0] == 401, what="the end of the login")


def test_a_login_is_none_of_a_later_user_of_that_name(closed, browser):
    def add(role, password):
        assert closed.kvctl("user", "add", "anna", "--role", role, "--password-file", "-", input=password).returncode == 0

    add("viewer", "first word")
    assert browser.login("anna", "first word")["ok"] and browser.call("nodes")["ok"]
    assert closed.kvctl("user", "remove", "anna", "--yes").returncode == 0
    add("admin", "second word")
    assert browser.post("call", {"verb": "nodes"})[0] == 401


@pytest.mark.extended
def test_plain_http_is_told_that_the_port_speaks_tls(closed):
    for _ in range(20):
        connection = http.client.HTTPConnection(acting(closed)["admin"], timeout=10)
        connection.request("GET", "/metrics")
        answer = connection.getresponse()
        assert (answer.status, answer.read()) == (400, b"this port speaks TLS: use https://\n")
        connection.close()
    assert "clients" in closed.json("load", "who"), "kvctl goes on by TLS"
    assert closed.kvctl("debug", "page", acting(closed)["name"], "/debug/settings").returncode == 0


def test_the_seal_and_the_state_of_a_node_are_proof_enough(closed, tmp_path):
    def status():
        return run("kvctl", "status", "--controllers", acting(closed)["rpc"], "--identity", tmp_path)

    (tmp_path / "seal").write_text("5e" * 32)
    assert "no 'state' file that names a CA" in status().stderr
    shutil.copy(next(closed.directory.glob("**/node-1/**/security/state")), tmp_path)
    assert "does not match the cluster's current CA" in status().stderr
    nodes = ",".join(node["rpc"] for node in closed.json("node", "list")["nodes"])
    recovered = run("kvctl", "metadata", "recover", "--nodes", nodes, "--into", tmp_path / "new", "--name", "c", "--peers", "c=127.0.0.1:1", "--dry-run")
    assert "Runbooks/restore.md" in recovered.stderr.splitlines()[-1], recovered.stderr
    shutil.copy(closed.directory / "authority/seal", tmp_path)
    assert "nodes" in status().stdout


def test_a_router_that_does_not_answer_is_named(closed, browser):
    assert browser.login("otto", "ottos word")["ok"]
    closed.pause("router-2")
    try:
        assert [one["name"] for one in browser.call("slow")["result"]["without"]] == ["router-2"]
    finally:
        closed.resume("router-2")


@pytest.mark.extended
def test_a_standby_sends_browsers_to_the_controller_that_acts(closed):
    place = f"https://{acting(closed)['admin']}/console/"
    for one in closed.json("controller", "list")["controllers"]:
        there = Browser(one["admin"], secure=True)
        if one["acting"]:
            assert there.ask("GET", "/console/")[0] == 200
            continue
        for path in ("/console", "/console/"):
            status, header, _ = there.ask("GET", path)
            assert (status, header["Location"]) == (307, place)
        answer = there.post("call", {"verb": "status"})[1]
        assert (answer["code"], answer["acting"]) == ("notLeader", acting(closed)["rpc"])


def rows(page, heading):
    """The texts in the table below that heading of a plain page."""
    table = page.partition(f"<h2>{heading}</h2>")[2].partition("</table>")[0]
    return [[html.unescape(re.sub("<.*?>", "", cell)) for cell in re.findall("<td.*?>(.*?)</td>", row)]
            for row in table.splitlines() if "<td" in row]


def test_while_none_acts_only_who_is_proven_sees_more_than_readiness(closed):
    """The last one: it leaves the cluster without most of its controllers."""
    def page_with(words, browser, **fields):
        def page():
            text = browser.ask("GET", "/console/", **fields)[2].decode()
            return words in text and text
        return wait_for(page, what=f"a page with {words!r}")

    first, node = acting(closed), closed.daemons["node-1"]
    standby, other = (one for one in closed.info["controllers"] if one["name"] != first["name"])
    at_node, at_standby = Browser(node["admin"]), Browser(standby["admin"], secure=True)
    wait_for(lambda: at_node.ask("GET", "/console")[1]["Location"] == f"https://{first['admin']}/console/",
             what="the way to the login, by TLS though the node has none")
    proof = closed.kvctl("debug", "page", "node-1", "/console/", "--header").stdout.partition(": ")[2].strip()
    closed.kill(other["name"], first["name"])

    for browser, readiness in ((at_node, "It is ready"), (at_standby, "It is not ready")):
        page = page_with(readiness, browser)
        assert "only to authenticated callers" in page and "kvctl status --nodes HOST:PORT" in page
        assert not re.search(r"node-\d|controller-\d|127\.0\.0\.1|<table|href", page), page

    page_with(f'href="https://{standby["admin"]}/runbooks/KVControllerNotServing.md"', at_node, Authorization=proof)
    page = page_with(f'{node["admin"]}/console/">node-1</a>', at_standby, Authorization=proof)
    assert f"{standby['name']} knows no active controller" in page and "../runbooks/KVControllerNotServing.md" in page
    assert len(rows(page, "Controllers")) == 3
