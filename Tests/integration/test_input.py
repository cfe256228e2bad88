"""Flags, variables and secret files take effect as they were meant, or are refused with the cause."""

import json

import pytest
import redis
from conftest import Cluster, run, running, wait_for

USAGE, UNHEALTHY, REFUSED, CONFIGURATION = 2, 5, 7, 78
ROUTER = ("kvrouter", "--controllers=127.0.0.1:1", "--check-config")


@pytest.mark.parametrize("words", [
    ("kvctl", "split", "t", "--at", "--dry-run"), ("kvctl", "split", "t", "--at", "--dryrun"),
    ("kvctl", "split", "t", "--at", "-h"), ("kvctl", "split", "t", "--at", "-o=json"),
    ("kvctl", "--context", "--help", "status"), ("kvbench", "--table", "--json"),
    (*ROUTER, "--auth-password", "--clients-tls-only"), (*ROUTER, "--config", "--help")], ids=" ".join)
def test_a_flag_is_not_a_value(words):
    result = run(*words)
    assert result.returncode == USAGE and " needs a " in result.stderr, result


@pytest.mark.parametrize("words, zone", [(["--zone=--a"], "--a"), (["--zone", "-a"], "-a")])
def test_a_value_may_begin_with_a_dash(words, zone):
    assert f"zone = {zone} " in run(*ROUTER, *words).stdout


@pytest.mark.parametrize("name, named", [
    ("KVROUTER_CLIENTS_TLSONLY", "KVROUTER_CLIENTS_TLS_ONLY"), ("KVROUTER_AUTH_PASSWD_FILE", "KVROUTER_AUTH_PASSWORD_FILE"),
    ("KVROUTER_NAME_FILE", "KVROUTER_NAME_FILE"), ("KVROUTER_PORT", "KVROUTER_PORT")])
def test_an_unknown_variable_is_refused(name, named):
    result = run(*ROUTER, env={name: "6380"})
    assert result.returncode == CONFIGURATION and {name, named} <= set(result.stderr.replace(";", "").split()), result


def test_the_variables_of_kubernetes_and_of_other_daemons_are_ignored():
    links = {"SERVICE_HOST": "10.0.0.1", "SERVICE_PORT": "6379", "SERVICE_PORT_RESP": "6379", "PORT": "tcp://10.0.0.1:6379",
             "PORT_6379_TCP": "tcp://10.0.0.1:6379", "PORT_6379_TCP_PROTO": "tcp", "PORT_6379_TCP_PORT": "6379",
             "PORT_6379_TCP_ADDR": "10.0.0.1"}
    variables = {f"{service}_{name}": value for service in ("KVROUTER", "KVROUTER_EAST") for name, value in links.items()}
    result = run(*ROUTER, env=variables | {"KVNODE_ANYTHING": "1"})
    assert result.returncode == 0, result.stderr


def test_a_secret_has_one_source_and_a_value(tmp_path):
    (tmp_path / "password").write_text("one\n")
    for variables in ({"KVROUTER_AUTH_PASSWORD": ""}, {"KVROUTER_AUTH_PASSWORD_FILE": str(tmp_path / "missing")},
                      {"KVROUTER_AUTH_PASSWORD": "two", "KVROUTER_AUTH_PASSWORD_FILE": str(tmp_path / "password")}):
        result = run(*ROUTER, env=variables)
        assert result.returncode == CONFIGURATION and "KVROUTER_AUTH_PASSWORD" in result.stderr, result


@pytest.mark.parametrize("content", [b"", b"\r\n\n", b"hunter2\nmore\n", b"hunter2 \n", b"hunter2\xe9\n"])
def test_every_reader_refuses_a_doubtful_password(content, tmp_path):
    file = tmp_path / "auth.password"
    file.write_bytes(content)
    for code, result in [
            (CONFIGURATION, run(*ROUTER, env={"CREDENTIALS_DIRECTORY": str(tmp_path)})),
            (CONFIGURATION, run(*ROUTER, env={"KVROUTER_ADMIN_TOKEN_FILE": str(file)})),
            (CONFIGURATION, run("kvcontrollerd", "--name=c", f"--data={tmp_path}", "--metadata=etcd", "--etcd-user=root",
                                "--etcd-endpoints=http://127.0.0.1:1", f"--etcd-password-file={file}", "--check-config")),
            (REFUSED, run("kvctl", "user", "login", "anna", "--controllers=127.0.0.1:1", "--fingerprint", "00" * 32,
                          "--password-file", file, env={"HOME": str(tmp_path)}))]:
        assert result.returncode == code and str(file) in result.stderr and "hunter2" not in result.stderr, result


def test_the_check_reads_what_a_start_reads_and_writes_nothing(tmp_path):
    text, secret, data = tmp_path / "text", tmp_path / "secret", tmp_path / "data"
    text.write_text("no certificate\n")
    secret.write_text("0123456789abcdef" * 4 + "\r\n\r\n", encoding="utf-16")
    controller = ("kvcontrollerd", "--name=c", f"--data={data}", "--security-mode=require")
    node = ("kvnode", "--name=n", f"--data={data}", "--controllers=127.0.0.1:1")
    assert run(*controller, f"--security-root-secret={secret}", "--check-config").returncode == 0
    assert not data.exists()
    own_ca = [f"--security-{name}={text}" for name in ("certificate", "key", "ca")] + ["--security-cluster=shop"]
    for words in [*controller, f"--security-root-secret={text}"], [*controller, *own_ca], [*node, *own_ca], [*ROUTER[:2], *own_ca]:
        checked, started = run(*words, "--check-config"), run(*words, timeout=20)
        assert checked.returncode == started.returncode == CONFIGURATION and str(text) in checked.stderr, (checked, started)


def test_saved_files_work_in_a_cluster_and_a_partial_verification_fails(tmp_path):
    password, plan = tmp_path / "password", tmp_path / "plan.json"
    password.write_text("grüne Wiese\r\n\r\n", encoding="utf-16")
    with running(Cluster(tmp_path / "cluster", "--nodes", "3", "--spares", "0",
                         environment={"KVROUTER_ADMIN_TOKEN_FILE": str(password)})) as cluster:
        cluster.json("user", "add", "anna", "--allow", "*=all", "--password-file", password)

        def logs_in():
            try:
                return cluster.redis(username="anna", password="grüne Wiese").ping()
            except redis.AuthenticationError:
                return False
        wait_for(logs_in, what="the user at the router")

        cluster.json("table", "create", "stocks")
        plan.write_text(json.dumps(cluster.json("split", "stocks", "--at=--m", "--to", "none", "--dry-run")), encoding="utf-16")
        assert cluster.json("ops", "apply", plan, "--wait")["step"] == "done"

        cluster.wait_until_risen()
        assert cluster.kvctl("table", "verify", "stocks").returncode == 0
        cluster.keep_away("node-3")
        wait_for(lambda: "down" in [node["state"] for node in cluster.json("node", "list")["nodes"]], what="a node that is down")
        result = cluster.kvctl("table", "verify", "stocks", "-o", "json")
        assert result.returncode == UNHEALTHY and json.loads(result.stdout)["verification"]["partialShards"] > 0, result
