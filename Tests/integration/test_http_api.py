"""The HTTP API, with curl and schemathesis. RANGEKEEPER_SEED (1) generates other requests."""

import hashlib
import json
import os
import socket
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass, replace
from pathlib import Path

import pytest
from conftest import Cluster, wait_for

ROLES = ["viewer", "operator", "admin"]


@dataclass
class Response:
    status: int
    headers: dict
    body: dict

    @property
    def result(self):
        assert self.status in (200, 202), self
        return self.body["result"]

    @property
    def error(self):
        return self.status, self.body.get("code")


@dataclass
class Curl:
    origin: str
    token: str | None = None
    flags: tuple = ()

    def request(self, path, *flags, headers=None):
        headers = {"Authorization": self.token and f"Bearer {self.token}"} | (headers or {})
        done = subprocess.run(
            ["curl", "-sS", "--noproxy", "*", "--max-time", "60", "-w", "%{stderr}[%{http_code},%{header_json}]",
             *(f"-H{name}: {value}" for name, value in headers.items() if value), *self.flags, *flags, self.origin + path],
            capture_output=True, text=True, check=False)
        assert done.returncode == 0, done.stderr
        status, received = json.loads(done.stderr)
        return Response(status, {name: values[0] for name, values in received.items()}, json.loads(done.stdout))

    def call(self, verb, key=None, headers=None, **arguments):
        return self.request(f"/api/v1/{verb}", "--json", json.dumps(arguments), headers={"Idempotency-Key": key} | (headers or {}))

    def finish(self, started):
        assert started.status == 202, started

        def finished():
            operation = self.request(started.headers["location"]).result["operation"]
            assert operation["finished"], operation
            return operation

        operation = wait_for(finished, 90, "the end of the operation")
        assert operation["step"] == "done", operation

    def audited(self, verb, word):
        return [entry for entry in self.call("audit", limit=1000).result["commands"]
                if entry["verb"] == verb and word in str(entry["arguments"])]


def create_token(cluster, name, role, *flags):
    return cluster.json("api-token", "create", name, "--role", role, *flags)["token"]


def active(cluster):
    return next(one for one in cluster.json("controller", "list")["controllers"] if one["acting"])


@contextmanager
def secure_cluster(directory, *flags, tls=True):
    """A cluster that requires authentication, and a client with an admin token."""
    cluster = Cluster(directory / "cluster", "--secure", *flags, environment={"KVCONTROLLERD_ADMIN_TLS": str(tls).lower()})
    try:
        cluster.up()
        cluster.wait_until_risen()
        (directory / "ca.pem").write_text(cluster.kvctl("certs", "ca").stdout)
        origin = f"{'https' if tls else 'http'}://{active(cluster)['admin']}"
        yield cluster, Curl(origin, create_token(cluster, "test-admin", "admin"), ("--cacert", directory / "ca.pem"))
    finally:
        cluster.kvctl("playground", "down")


@pytest.fixture(scope="module")
def secure(tmp_path_factory):
    with secure_cluster(tmp_path_factory.mktemp("http")) as pair:
        yield pair


def plan_split(api, table):
    """Creates the table, and returns the arguments of a split that can start."""
    assert api.call("table.create", name=table).status == 200
    split = {"table": table, "at": "m", "to": "none"}
    wait_for(lambda: api.call("split", dryRun=True, **split).result["steps"])
    return split


def shard_count(api, table):
    return len(api.call("shards", table=table).result["shards"])


def test_a_split_and_a_replace_with_curl_alone(secure):
    _, api = secure
    split = plan_split(api, "orders")
    assert shard_count(api, "orders") == 1
    api.finish(api.call("split", **split))
    assert shard_count(api, "orders") == 2
    assert [entry["proven"] for entry in api.audited("split", "orders")] == ["api-token test-admin"]

    def nodes():
        return {replica["node"] for replica in api.call("groups").result["groups"][0]["replicas"]}

    before = nodes()
    arguments = {"node": min(before), "group": api.call("groups").result["groups"][0]["id"]}
    wait_for(lambda: api.call("replace", dryRun=True, **arguments).result)
    api.finish(api.call("replace", **arguments))
    wait_for(lambda: before - nodes() == {min(before)} and len(nodes()) == len(before))


def test_invalid_and_cross_site_requests_do_not_run(secure):
    _, api = secure
    split = plan_split(api, "untouched")
    for wrong in ({"dryrun": True}, {"dryRun": "true"}, {"dryRun": None}):
        response = api.call("split", **split, **wrong)
        assert response.error == (400, "invalidRequest") and next(iter(wrong)) in response.body["message"]
    assert api.call("split?dryRun=true", **split).status == 400
    assert api.call("split", key="k" * 129, **split).status == 400
    assert api.call("table.drop", name="untouched", dryRun=True).status == 400
    for headers, status in (({"Origin": "https://other.example"}, 403), ({"Host": "other.example"}, 421),
                            ({"Content-Type": "text/plain"}, 415)):
        assert api.call("split", headers=headers, **split).status == status
    assert api.request("/api/v1/split").status == 405
    assert api.call("security.keep").status == api.request("/api/v1/operations/99999").status == 404
    assert api.call("table.describe", name="absent").error == (404, "tableNotFound")
    assert shard_count(api, "untouched") == 1 and not api.audited("split", "untouched")


def test_a_token_has_its_role_until_it_is_revoked(secure):
    cluster, admin = secure
    api = replace(admin, token=create_token(cluster, "deploy", "operator"))
    assert replace(api, token=None).call("status").error == (401, "unauthenticated")
    assert api.call("table.create", key="deployed", name="deployed").status == 200
    assert api.call("table.drop", name="deployed").error == (403, "refused")
    plan = api.call("split", dryRun=True, **plan_split(api, "disguised")).result
    assert "needs the role admin" in api.call("apply", plan=plan | {"verb": "group.revive"}).body["message"]
    digest = hashlib.sha256(api.token.encode()).hexdigest()
    assert replace(api, token=digest).call("status").status == 401
    for shown in (str(admin.audited("api-token.create", "deploy")), str(cluster.json("api-token", "list"))):
        assert "deploy" in shown and api.token not in shown and digest not in shown
    assert cluster.json("api-token", "revoke", "deploy")["revoked"]
    assert api.call("table.create", key="deployed", name="deployed").error == (401, "unauthenticated")


def test_requests_with_one_idempotency_key_start_one_split(secure):
    _, api = secure
    split = plan_split(api, "once")
    assert api.call("split", key="once", dryRun=True, **split).status == 200
    with ThreadPoolExecutor() as pool:
        responses = list(pool.map(lambda _: api.call("split", key="once", **split), range(4)))
    [first] = [one for one in responses if one.status != 503 and "idempotent-replayed" not in one.headers]
    api.finish(first)
    again = api.call("split", key="once", **dict(reversed(split.items())))
    assert again.headers["idempotent-replayed"] == "true"
    assert (again.status, again.body, again.headers["location"]) == (202, first.body, first.headers["location"])
    assert api.call("split", key="once", **split | {"at": "x"}).status == 422
    assert len(api.audited("split", "once")) == 1


@pytest.mark.extended
def test_every_call_enforces_its_documented_role(secure):
    cluster, api = secure
    below = dict(zip(ROLES, [None, *(create_token(cluster, role, role) for role in ROLES[:2])], strict=True))
    paths = replace(api, token=None).request("/api/v1/openapi.json").body["paths"]
    del paths["/operations/{id}"]
    assert len(paths) > 50
    for path, methods in paths.items():
        token = below[methods["post"]["x-role"]]
        assert replace(api, token=token).call(path[1:]).status == (403 if token else 401), path


@pytest.mark.extended
def test_tokens_are_optional_but_checked_without_required_authentication(cluster):
    api = Curl(f"http://{active(cluster)['admin']}")
    assert api.call("table.create", name="t").status == 200
    viewer = replace(api, token=create_token(cluster, "viewer", "viewer", "--ttl", "1h"))
    assert (viewer.call("status").status, viewer.call("table.drop", name="t").status) == (200, 403)
    brief = replace(api, token=create_token(cluster, "brief", "viewer", "--ttl", "1s"))
    wait_for(lambda: brief.call("status").status == 401)
    assert "(expired)" in cluster.kvctl("api-token", "list").stdout


@pytest.mark.extended
def test_a_secure_cluster_accepts_no_token_in_clear_text(tmp_path):
    with secure_cluster(tmp_path, tls=False) as (_, api):
        response = api.call("status")
        assert response.status == 403 and "admin.tls" in response.body["message"]


@pytest.mark.extended
@pytest.mark.fault
def test_tokens_and_idempotency_keys_survive_a_failover(tmp_path):
    with secure_cluster(tmp_path, "--controllers", "3") as (cluster, api):
        old = active(cluster)
        other = next(one for one in cluster.info["controllers"] if one["name"] != old["name"])
        standby = replace(api, origin=f"https://{other['admin']}")
        wait_for(lambda: standby.call("status").headers.get("location") == f"{api.origin}/api/v1/status")
        api = replace(standby, flags=(*api.flags, "--location-trusted"))
        split = plan_split(api, "survivor")
        first = api.call("split", key="k", **split)
        cluster.kill(old["name"])
        assert wait_for(lambda: api.call("split", key="k", **split).result) == first.result
        api.finish(first)
        assert len(api.audited("split", "survivor")) == 1


def schemathesis(api, directory, examples, *flags):
    """Checks the API against the document that it serves. `examples` are request bodies that name real objects."""
    document = api.request("/api/v1/openapi.json").body
    for verb, body in examples.items():
        document["paths"][f"/{verb}"]["post"]["requestBody"]["content"]["application/json"]["example"] = body
    (directory / "openapi.json").write_text(json.dumps(document))
    # A schema cannot say which names exist, so valid requests may be refused. Other tests cover authentication.
    (directory / "schemathesis.toml").write_text("""
        [checks]
        positive_data_acceptance.enabled = false
        ignored_auth.enabled = false
        not_a_server_error.expected-statuses = ["2xx", "4xx", "503"]
        negative_data_rejection.expected-statuses = [400, 401, 404, 405, 413, 415]
    """)
    with socket.socket() as own:
        own.bind(("127.0.0.1", 0))
        done = subprocess.run(
            [sys.executable, "-m", "schemathesis.cli", "run", "openapi.json", "--url", f"{api.origin}/api/v1",
             "--header", f"Authorization: Bearer {api.token}", "--tls-verify", "false", "--max-redirects", "0",
             "--request-timeout", "60", "--suppress-health-check", "all", "--seed", os.environ.get("RANGEKEEPER_SEED", "1"), *flags],
            cwd=directory, capture_output=True, text=True, check=False,
            env={"PYTHONPATH": f"{Path(sys.prefix, 'apart')}:{Path(__file__).parent}", "SCHEMATHESIS_HOOKS": "schemathesis_hooks",
                 "RANGEKEEPER_OWN_ADDRESS": f"127.0.0.1:{own.getsockname()[1]}"})
    assert done.returncode == 0, done.stdout + done.stderr
    assert api.call("status").status == 200, "the run must not have locked itself out"


def test_common_calls_match_the_document(secure, tmp_path):
    _, api = secure
    examples = {"status": {}, "ops.list": {}, "table.describe": {"name": "described"},
                "split": plan_split(api, "described") | {"dryRun": True}}
    schemathesis(api, tmp_path, examples, "--phases", "examples,fuzzing", "--max-examples", "3",
                 *(f"--include-operation-id={verb}" for verb in examples))


@pytest.mark.extended
def test_every_call_matches_the_document(tmp_path):
    with secure_cluster(tmp_path) as (_, api):
        examples = {"split": plan_split(api, "t"), "table.describe": {"name": "t"}, "heat": {"table": "t"},
                    "replace": {"node": "node-1", "dryRun": True}}
        # The run rotates the CA, possibly several times, so no CA file stays valid.
        api.flags = ("--insecure",)
        # These run separately: they would turn authentication off, or revoke the token that `api-token.list` names.
        last = ("security.accept", "security.open", "api-token.revoke")
        schemathesis(api, tmp_path, examples, "--phases", "examples,coverage,fuzzing", "--max-examples", "15",
                     *(f"--exclude-operation-id={verb}" for verb in last))
        schemathesis(api, tmp_path, {}, "--phases", "fuzzing", "--max-examples", "15",
                     *(f"--include-operation-id={verb}" for verb in last))
