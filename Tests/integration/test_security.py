"""Users of a cluster, and who somebody is to it, by kvctl. test_members.py has its daemons."""

import json
import os
import pty
import re
import select
import subprocess
from pathlib import Path

import pytest
import redis
from admin_client import AdminClient
from conftest import BINARIES, REPOSITORY, run, wait_for
from test_admin_verbs import verbs

UNAUTHENTICATED, REFUSED, INTERRUPTED = 4, 7, 130


class Person:
    """Somebody who knows where the controllers are, and has a password."""

    def __init__(self, cluster, home):
        self.home = home
        self.controllers = ",".join(one["rpc"] for one in cluster.info["controllers"])
        [authority] = cluster.json("security", "status")["authorities"]
        self.fingerprint = authority["fingerprint"]

    def kvctl(self, *arguments, env=None, **options):
        return run("kvctl", *arguments, env={"XDG_CONFIG_HOME": str(self.home)} | (env or {}), **options)

    def login(self, name, password, *flags):
        return self.kvctl("user", "login", name, "--controllers", self.controllers, "--password-file", "-", *flags,
                          input=f"{password}\n")

    def first_login(self, name, password):
        result = self.login(name, password, "--fingerprint", self.fingerprint)
        assert result.returncode == 0, result.stderr


@pytest.fixture
def add_user(cluster):
    """Makes a user of the shared cluster, who is gone after the test."""
    cluster.wait_until_risen()
    names = []

    def add(name, password, *flags):
        result = cluster.kvctl("user", "add", name, "--password-file", "-", *flags, input=password)
        assert result.returncode == 0, result.stderr
        names.append(name)

    yield add
    for name in names:
        cluster.kvctl("user", "remove", name, "--yes")


def test_each_role_may_what_it_may(cluster, add_user, tmp_path):
    add_user("vera", "open sesame", "--role", "viewer")
    vera = Person(cluster, tmp_path)
    vera.first_login("vera", "open sesame")
    assert "node-1" in vera.kvctl("node", "list").stdout, "the login notes the cluster"
    refused = vera.kvctl("table", "create", "veras")
    assert refused.returncode == REFUSED, refused
    assert "table.create needs the role operator, and vera has the role viewer" in refused.stderr
    assert "kvctl user set vera --role operator" in refused.stderr

    # What she may changes without another login.
    assert cluster.kvctl("user", "set", "vera", "--role", "operator").returncode == 0
    wait_for(lambda: vera.kvctl("table", "create", "veras").returncode == 0, what="the new role")
    dropped = vera.kvctl("table", "drop", "veras", "--yes")
    assert dropped.returncode == REFUSED and "needs the role admin" in dropped.stderr, dropped
    commands = cluster.json("audit", "list")["commands"]
    assert [(one["verb"], one["outcome"]) for one in commands if one["proven"] == "user vera"] == [
        ("table.create", "done")]
    assert "  user vera as " in cluster.kvctl("audit", "list").stdout
    # A plan is no way around the role of its verb.
    plan = {"plan": 1, "verb": "group.revive", "arguments": {"group": 1},
            "basis": {"cluster": "", "shards": [], "groups": [], "places": []}}
    revived = vera.kvctl("ops", "apply", "-", input=json.dumps(plan))
    assert revived.returncode == REFUSED and "group.revive needs the role admin" in revived.stderr, revived

    assert cluster.kvctl("user", "set", "vera", "--off").returncode == 0
    wait_for(lambda: vera.kvctl("node", "list").returncode == UNAUTHENTICATED, what="the end of her certificate")
    assert vera.login("vera", "open sesame").returncode == UNAUTHENTICATED
    assert cluster.kvctl("user", "set", "vera", "--on").returncode == 0
    assert vera.login("vera", "open sesame").returncode == 0
    assert vera.kvctl("node", "list").returncode == 0
    assert cluster.kvctl("table", "drop", "veras", "--yes").returncode == 0


def test_every_verb_wants_the_role_that_the_page_says(cluster, add_user, tmp_path):
    """The table of docs/reference/security.md, over connections of users who have none, the first and the second of its roles."""
    rows = re.findall(r"^\| (viewer|operator|admin) \| (`.*`) \|$", (REPOSITORY / "docs/reference/security.md").read_text(),
                      re.MULTILINE)
    roles = [role for role, _ in rows]
    wanted = {verb: role for role, names in rows for verb in re.findall(r"`([a-z.-]+)`", names)}
    assert roles == ["viewer", "operator", "admin"]
    for rank, flags in enumerate([(), ("--role", "viewer"), ("--role", "operator")]):
        name = f"rank-{rank}"
        add_user(name, "one", *flags)
        person = Person(cluster, tmp_path / name)
        login = person.login(name, "one", "--fingerprint", person.fingerprint, "-o", "json")
        assert login.returncode == 0, login.stderr
        with AdminClient(person.controllers, Path(json.loads(login.stdout)["identity"])) as client:
            assert set(verbs(client)) == set(wanted)
            for verb, role in wanted.items():
                # Dry, what is allowed changes nothing.
                message = client.call(verb, dryRun=True).get("message", "")
                is_refused = f"{verb} needs the role {role}, and {name} has " in message
                assert is_refused == (roles.index(role) >= rank), (name, verb, message)


def test_no_password_is_said_to_a_stranger(cluster, add_user, tmp_path):
    add_user("anna", "one", "--role", "viewer")
    anna = Person(cluster, tmp_path)
    unseen = anna.login("anna", "one")
    assert unseen.returncode == REFUSED and anna.fingerprint in unseen.stderr, unseen
    assert anna.login("anna", "one", "--fingerprint", "00" * 32).returncode != 0
    assert not (tmp_path / "rangekeeper").exists()
    wrong = anna.login("anna", "two", "--fingerprint", anna.fingerprint)
    assert wrong.returncode == UNAUTHENTICATED and "user or password is wrong" in wrong.stderr, wrong
    anna.first_login("anna", "one")
    assert anna.login("anna", "one").returncode == 0, "the authority is known by now"


def test_a_password_that_is_typed_does_not_show_and_can_be_interrupted(cluster):
    own, other = pty.openpty()
    try:
        command = [BINARIES / "kvctl", "user", "add", "zoe", "--dir", cluster.directory]
        with subprocess.Popen(command, stdin=other, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE) as asking:
            question = b"password of zoe: "
            assert asking.stderr.read(len(question)) == question
            os.write(own, b"secret\x03")
            assert asking.wait(10) == INTERRUPTED
        assert select.select([own], [], [], 0)[0] == []
    finally:
        os.close(own)
        os.close(other)
    assert "zoe" not in cluster.kvctl("user", "list").stdout


def test_contexts_name_clusters_and_who_somebody_is_there(cluster, add_user, tmp_path):
    add_user("carl", "one", "--role", "viewer")
    carl = Person(cluster, tmp_path)
    carl.first_login("carl", "one")
    second = carl.login("carl", "one", "--context", "second", "--fingerprint", carl.fingerprint, "-o", "json")
    assert second.returncode == 0, second.stderr
    document = json.loads(second.stdout)
    assert (document["user"], document["context"]) == ("carl", "second")
    keys = list(tmp_path.rglob("key.pem"))
    assert len(keys) == 2 and {path.stat().st_mode & 0o777 for path in keys} == {0o600}

    def contexts():
        listed = json.loads(carl.kvctl("context", "list", "-o", "json").stdout)["contexts"]
        return {one["name"]: one["current"] for one in listed}
    first = carl.controllers.partition(",")[0]
    assert contexts() == {first: False, "second": True}
    assert carl.kvctl("context", "use", first).returncode == 0
    assert contexts() == {first: True, "second": False}
    assert carl.kvctl("node", "list", env={"KVCTL_CONTEXT": "second"}).returncode == 0
    unknown = carl.kvctl("node", "list", "--context", "third")
    assert unknown.returncode == REFUSED and "there is no context third" in unknown.stderr, unknown
    # Who names the controllers is still who logged in there.
    refused = carl.kvctl("table", "create", "carls", env={"KVCTL_CONTROLLERS": carl.controllers})
    assert refused.returncode == REFUSED and "carl has the role viewer" in refused.stderr, refused
    directory = document["identity"]
    assert carl.kvctl("node", "list", "--controllers", carl.controllers, env={"KVCTL_IDENTITY": directory}).returncode == 0


def test_passwords_are_exchanged_without_a_gap(cluster, add_user, tmp_path):
    add_user("app", "old", "--allow", "app:*=read,write")

    def logs_in(password):
        client = cluster.redis(username="app", password=password)
        try:
            return client.execute_command("ACL", "WHOAMI") == b"app"
        except redis.AuthenticationError:
            return False
    wait_for(lambda: logs_in("old"), what="the user at the router")
    client = cluster.redis(username="app", password="old")
    client.set("app:1", "x")
    with pytest.raises(redis.exceptions.NoPermissionError):
        client.set("other", "x")

    new = tmp_path / "password"
    new.write_text("new\r\n", encoding="utf-16-le")
    unread = cluster.kvctl("user", "password", "app", "--password-file", new)
    assert unread.returncode == REFUSED and "UTF-8" in unread.stderr, unread
    new.write_text("new\r\n", encoding="utf-8-sig")
    unasked = cluster.kvctl("user", "password", "app")
    assert unasked.returncode == REFUSED and "--password-file" in unasked.stderr, unasked
    assert cluster.kvctl("user", "password", "app", "--keep-old", "--password-file", new).returncode == 0
    wait_for(lambda: logs_in("new"), what="the second password")
    assert logs_in("old")
    assert cluster.kvctl("user", "password", "app", "--revoke-old").returncode == 0
    wait_for(lambda: not logs_in("old"), what="the end of the first")
    assert logs_in("new")
    [user] = [one for one in cluster.json("user", "list")["users"] if one["name"] == "app"]
    assert user["passwords"] == 1 and user["rules"] == [{"pattern": "app:*", "rights": "read,write"}]


def test_who_would_be_cut_off_is_named(fresh_cluster, tmp_path):
    cluster = fresh_cluster
    cluster.wait_until_risen()
    anna = Person(cluster, tmp_path)
    made = cluster.kvctl("security", "admin", "anna", "--password-file", "-", input="one")
    assert made.returncode == 0 and "kvctl user login anna" in made.stdout, made
    cluster.redis().execute_command("KV.CREATE", "table")
    assert cluster.redis().hset("table", "k", "v") == 1

    unknown = cluster.kvctl("security", "require", "--dry-run", "--without", "node-9")
    assert unknown.returncode == 7 and "node-9" in unknown.stderr
    plan = cluster.json("security", "require", "--dry-run")
    assert (plan["mode"], plan["admins"], plan["obstacles"], plan["silentRouters"]) == ("accept", ["anna"], [], [])
    assert plan["strangers"] and "127.0.0.1" in str(plan["clients"]), plan
    asked = cluster.kvctl("security", "require")
    assert asked.returncode == REFUSED and "these will be cut off" in asked.stderr, asked
    assert " of router-1 " in asked.stderr, asked
    assert cluster.json("security", "require", "--yes")["mode"] == "require"

    stranger = run("kvctl", "node", "list", "--controllers", anna.controllers)
    assert stranger.returncode == UNAUTHENTICATED and "kvctl user login" in stranger.stderr, stranger
    anna.first_login("anna", "one")
    opened = anna.kvctl("security", "disable", "--yes")
    assert opened.returncode == REFUSED and "kvctl security accept" in opened.stderr, opened
    assert anna.kvctl("security", "accept").returncode == 0
    assert anna.kvctl("security", "disable", "--yes").returncode == 0
    notice = "anyone on a daemon's host has full access"
    assert notice in run("kvctl", "status", "--controllers", anna.controllers).stdout

    # A router that nobody gave a directory.
    with subprocess.Popen([BINARIES / "kvrouter", "--name=homeless", f"--controllers={anna.controllers}", "--listen-resp=127.0.0.1:0",
                           "--listen-admin=127.0.0.1:0"], stderr=subprocess.DEVNULL) as router:
        try:
            assert cluster.kvctl("security", "accept", "--no-wait").returncode == 0
            wait_for(lambda: re.search(r"homeless: a router needs a directory .* set security\.dir", cluster.kvctl("security", "status").stdout),
                     what="what the router lacks")
        finally:
            router.kill()
