"""`kvctl cluster apply --restore-from`, and the tests of the backup destination, on hosts with systemd."""

import subprocess

import pytest
from conftest import wait_for
from deployed import REFUSED, ROOT_SECRET, Deployed
from lab import SHARED, Lab

pytestmark = pytest.mark.extended

SINGLE = "settings: {controller: {replicas.default: 1}, cluster: {repair.after: 7m}}\n"
USAGE, UNAUTHENTICATED = 2, 4


def findings(lab, code):
    report = lab.json("cluster", "check", code=code)
    return {(found["code"], found["host"]) for found in report["findings"] if found["severity"] == "failure"}


def is_installed(lab, host):
    return lab[host].path("/usr/bin/kvctl").exists()


def is_restoring(lab):
    return "\nkvctl backup restore" in lab["db2"].call("ps", "axww", "-o", "args")


def fill_and_lose(lab):
    """Gives the cluster on db1 data and an application's user, and stops it for good."""
    lab.operator.write("shop-password", "shop-password-51c2\n")
    lab.kvctl("user", "add", "shop", "--allow", "*=all", "--password-file", "shop-password")
    lab.kvctl("config", "set", "repair.after", "3m")
    lab.kvctl("table", "create", "orders")
    assert shop(lab, "db1").hset("orders", "first", "paid") and shop(lab, "db1").set("greeting", "hello")
    wait_for(lambda: lab.kvctl("backup", "now", code=None).returncode == 0, 90, "a backup")
    lab.operator.write("root.secret", lab["db1"].read(ROOT_SECRET))
    lab["db1"].sh("systemctl stop kvrouter.socket kvrouter kvnode@node-db1 kvcontrollerd")


def shop(lab, host):
    """A client with the CA certificate and the password from before the loss."""
    return lab.redis(host, username="shop", password="shop-password-51c2")


def assert_restored(lab, host):
    assert shop(lab, host).hgetall("orders") == {b"first": b"paid"}
    assert shop(lab, host).get("greeting") == b"hello"
    assert lab.json("config", "get", "repair.after")["value"] == "7m"
    assert lab.json("cluster", "apply", "--yes")["steps"] == []
    assert findings(lab, 0) == set()
    lab.kvctl("backup", "verify")


def test_a_site_returns_from_an_encrypted_bucket_after_a_ca_rotation(tmp_path, packages):
    with Deployed(tmp_path / "lab", 3, packages) as lab:
        source = lab.bucket.place()
        backup = f"backup: {{to: '{source}', credentials: {{file: s3.credentials}}, key: {{file: backup.key}}}}\n"
        lab.write_topology(["db1"], backup + SINGLE, controllers=["db1"])
        lab.apply()
        lab.kvctl("certs", "rotate")
        # The rotation may end by itself, and the operator's login with it.
        wait_for(lambda: lab.kvctl("certs", "rotate", "--finish", "--yes", code=None).returncode in (0, UNAUTHENTICATED),
                 90, "the new CA")
        lab.apply()
        wait_for(lambda: lab.redis("db1").ping(), 90, "the router's new certificate")
        fill_and_lose(lab)
        old = dict(lab.bucket.objects)

        lab.write_topology(["db2"], backup + SINGLE, controllers=["db2"])
        lab.operator.write("other.secret", lab.operator.call("kvctl", "backup", "key"))
        restore = ("--restore-from", source, "--root-secret", "root.secret")
        assert findings(lab, REFUSED) == {("foreign-backup", None)}
        lab.apply(code=REFUSED)
        lab.apply("--restore-from", source, code=USAGE)
        lab.apply(*restore, "--root-secret", "other.secret", code=REFUSED)
        lab.apply(*restore, "--key", "other.secret", code=REFUSED)
        lab.apply(*restore, "--restore-from", lab.bucket.place("typo"), code=REFUSED)
        assert not is_installed(lab, "db2")

        # A slow bucket keeps the restore running until the command is killed.
        lab.bucket.delay = 0.3
        apply = lab.operator.start("kvctl", "cluster", "apply", "--yes", "--password-file", "password", *restore)
        wait_for(lambda: is_restoring(lab) or apply.poll() is not None, 400, "the restore")
        assert apply.poll() is None, lab.operator.log("kvctl").read_text()
        apply.kill()
        apply.wait()
        wait_for(lambda: not is_restoring(lab), 60, "the end of the host's kvctl")
        lab.bucket.delay = 0
        assert not lab.is_listening(lab["db2"].ipv4, 6379)
        wait_for(lambda: lab["db2"].run("flock", "-n", "/run/rangekeeper-deploy.lock", "true").returncode == 0, what="the lock")
        assert [refusal["code"] for refusal in lab.report(code=REFUSED)["refusals"]] == ["restore"]
        lab.apply(*restore)
        assert_restored(lab, "db2")
        assert lab.json("cluster", "apply", "--yes", *restore)["steps"] == []
        objects = dict(lab.bucket.objects)
        assert {name: content for name, content in objects.items() if not name.startswith("prod/restored-")} == old
        assert not [name for name in objects if "probe-" in name]

        lab.bucket.error = lambda action: (403, "AccessDenied") if action == "PUT" else None
        assert findings(lab, REFUSED) == {("backup-access", "db2")}


def test_a_site_returns_from_a_directory_and_a_host_with_another_uid_is_kept_out(tmp_path, packages):
    with Lab(tmp_path / "lab", 3, packages) as lab:
        source = f"{SHARED}/shop"
        lab.write_topology(["db1"], f"backup: {source}\n{SINGLE}", controllers=["db1"])
        lab.apply()
        fill_and_lose(lab)

        def old_files():
            return subprocess.run(["find", "data", "metadata", "-printf", r"%p %s %C@\n"], cwd=lab.directory / "shared/shop",
                                  check=True, capture_output=True).stdout
        old = old_files()

        # The backup has no user `bert`.
        extra = f"backup: {source}\nadmin: bert\n{SINGLE}"
        lab.write_topology(["db2"], extra, controllers=["db2"])
        lab.operator.write("other.secret", lab.operator.call("kvctl", "backup", "key"))
        assert findings(lab, REFUSED) == {("foreign-backup", None)}
        lab.apply("--restore-from", source, "--root-secret", "other.secret", code=REFUSED)
        assert not is_installed(lab, "db2")
        lab.apply("--restore-from", source, "--root-secret", "root.secret")
        assert_restored(lab, "db2")
        assert {user["name"] for user in lab.json("user", "list")["users"]} >= {"anna", "bert", "shop"}
        assert old_files() == old

        lab["db3"].sh("! id rangekeeper; useradd --system --uid 777 --user-group rangekeeper")
        lab.write_topology(["db2", "db3"], extra, controllers=["db2"])
        assert "777" in (refused := lab.apply(code=REFUSED)).stdout + refused.stderr
        assert findings(lab, REFUSED) == {("backup-access", "db3")}
        assert lab["db3"].daemons() == {}
        assert not list(lab.directory.glob("shared/**/probe-*"))

        # After a second loss, the directory holds two backups.
        lab.write_topology(["db3"], extra, controllers=["db3"])
        lab["db3"].sh("userdel rangekeeper")
        refused = lab.apply("--restore-from", source, "--root-secret", "root.secret", code=REFUSED)
        assert lab.json("status")["cluster"] in refused.stderr
