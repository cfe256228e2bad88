"""A closed cluster whose certificates come from an authority of the operator's own."""

import json
import os
import shutil
import socket
import ssl
import subprocess
import tempfile
import time
from pathlib import Path

import pytest
from conftest import BINARIES, free_port, run, wait_for
from fake_security import CLUSTER, Authority
from test_metrics import value


def address():
    return f"127.0.0.1:{free_port()}"


class Site:
    """Daemons and tools with their files, as docs/reference/security.md describes them."""

    def __init__(self, directory, subject=f"/O=x/OU={CLUSTER}"):
        self.subject = subject
        self.directory, self.address, self.processes = directory, address(), []
        self.authorities = directory / "authorities.pem"
        self.root = self.signer = Authority(directory / "root")
        self.trust(self.root)
        self.admin = self.certify("controller/c1")

    def trust(self, *authorities):
        self.authorities.write_text("".join(one.certificate.read_text() for one in authorities))

    def certify(self, identity, into=None, **options):
        """A directory for `kvctl --identity`."""
        into = into or Path(tempfile.mkdtemp(dir=self.directory))
        into.mkdir(exist_ok=True)
        certificate, key = self.signer.issue(identity, **{"hosts": ",IP:127.0.0.1", "subject": self.subject, **options})
        shutil.copy(key, into / "key.pem")
        (into / "certificate.pem").write_text(certificate.read_text() + self.authorities.read_text())
        return into

    def renew(self, identity, **options):
        return self.certify(identity, self.directory / identity.replace("/", "-"), **options)

    def start(self, program, identity, *flags, binaries=BINARIES, **options):
        name, files = identity.partition("/")[2], self.renew(identity, **options)
        with (self.directory / f"{name}.log").open("a") as log:
            self.processes.append(subprocess.Popen(
                [binaries / program, "--name", name, "--security-dir" if program == "kvrouter" else "--data", self.directory / name,
                 "--security-certificate", files / "certificate.pem", "--security-key", files / "key.pem",
                 "--security-authorities", self.authorities, *flags], stderr=log,
                # Releases that lack the setting ignore a variable.
                env=os.environ | {f"{program.upper()}_SECURITY_CLUSTER": CLUSTER}))
        return self.processes[-1]

    def start_controller(self, *flags):
        process = self.start("kvcontrollerd", "controller/c1", "--listen-rpc", self.address, "--security-mode", "require",
                             "--replicas-default", "1", "--groups-initial", "1", *flags)
        wait_for(lambda: self.ask("security", "status"), what="a controller")
        return process

    def start_node(self, *flags):
        self.start("kvnode", "node/n1", "--listen-rpc", address(), "--controllers", self.address, *flags)
        wait_for(lambda: any(group["leader"] for group in self.ask("group", "list")["groups"]), what="a leader")

    def kvctl(self, identity, *command):
        return run("kvctl", *command, "--controllers", self.address, "--identity", identity)

    def ask(self, *command):
        result = self.kvctl(self.admin, *command, "-o", "json")
        assert result.returncode == 0, result.stdout + result.stderr
        return json.loads(result.stdout)

    def add_user(self, name):
        wait_for(lambda: self.ask("user", "add", name, "--role", "viewer", "--no-password"), what=f"the user {name}")

    def stop(self):
        for process in self.processes:
            process.kill()
            process.wait()
        for log in self.directory.glob("*.log"):
            print(log.read_text())


@pytest.fixture
def site(tmp_path):
    site = Site(tmp_path)
    yield site
    site.stop()


def test_a_restore_needs_no_seal_and_leaves_the_cluster_closed(site, tmp_path):
    backup = tmp_path / "backup"
    backup.mkdir()
    controller = site.start_controller("--backup-to", backup)
    site.start_node()
    site.ask("table", "create", "kept")
    site.ask("backup", "now")
    controller.kill()
    controller.wait()
    shutil.rmtree(tmp_path / "c1")

    restored = run("kvctl", "metadata", "restore", "--from", backup, "--into", tmp_path / "c1", "--name", "c1", "--peers", f"c1={site.address}",
                   "--identity", site.admin)
    assert restored.returncode == 0, restored.stdout + restored.stderr
    site.start_controller("--backup-to", backup)
    assert site.ask("security", "status")["mode"] == "require"
    assert site.ask("shard", "list", "kept")["shards"]
    assert run("kvctl", "shard", "list", "kept", "--controllers", site.address, "--request-timeout", "1s").returncode != 0


def test_a_revocation_voids_earlier_certificates_whatever_their_serial_numbers(site, tmp_path):
    def certificates():
        return [site.certify("user/anna", serial=serial) for serial in (1, 2**63 - 1, 2**64 - 1, 2**150)]

    def taken(identities):
        return [site.kvctl(one, "group", "list").returncode == 0 for one in identities]

    site.start_controller()
    site.start_node()
    site.add_user("anna")
    earlier = certificates()
    # Named like the cluster's own, whose serial numbers hold the time of issue.
    site.signer = Authority(tmp_path / "Rangekeeper authority 1", site.root)
    earlier += certificates()
    assert taken(earlier) == [True] * 8
    site.ask("certs", "revoke", "user", "anna", "--yes")
    # Certificates begin at whole seconds.
    time.sleep(1.1)
    assert taken(earlier + certificates()) == [False] * 8 + [True] * 4


def test_a_revoked_node_comes_back_with_a_new_certificate(site):
    def is_up():
        return site.ask("node", "list")["nodes"][0]["state"] == "up"

    site.start_controller()
    site.start_node()
    site.ask("certs", "revoke", "node", "n1", "--yes")
    wait_for(lambda: not is_up(), what="a node that is shut out")
    time.sleep(1.1)
    assert not is_up()
    site.processes[-1].terminate()
    site.processes[-1].wait()
    site.start_node()
    wait_for(is_up, what="its return")
    site.ask("table", "create", "served")


@pytest.mark.parametrize("has_intermediate", [False, True])
def test_after_an_exchange_only_the_new_authority_counts(site, tmp_path, has_intermediate):
    def sign_by(root):
        site.signer = Authority(tmp_path / f"below-{root.directory.name}", root) if has_intermediate else root

    def page(identity):
        return site.kvctl(identity, "debug", "page", pages, "/debug")

    def settle(step):
        """Daemons read their files every minute, and when users change."""
        site.add_user(step)
        newcomer = site.certify(f"user/{step}")
        wait_for(lambda: page(newcomer).returncode == 0, what=f"a page of the router in the step {step}")
        return newcomer

    def shown():
        return site.kvctl(site.admin, "certs", "ca").stdout

    port, pages, new = free_port(), address(), Authority(tmp_path / "new")
    sign_by(site.root)
    site.start_controller()
    site.start_node()
    site.start("kvrouter", "router/r1", "--listen-resp", f"127.0.0.1:{port}", "--listen-admin", pages, "--controllers", site.address)
    site.trust(site.root, new)
    site.admin = site.certify("controller/c1")
    former = settle("both")

    context = ssl.create_default_context(cafile=site.authorities)
    context.load_cert_chain(former / "certificate.pem", former / "key.pem")
    with context.wrap_socket(socket.create_connection(("127.0.0.1", port), 20), server_hostname="127.0.0.1") as client:
        sign_by(new)
        site.renew("controller/c1", kind=["rsa:2048"])
        site.renew("node/n1", kind=["ed25519"])
        site.renew("router/r1")
        settle("renewed")
        assert page(former).returncode == 0
        client.sendall(b"ACL WHOAMI\r\n")
        assert client.recv(100) == b"$4\r\nboth\r\n"

        site.trust(new)
        site.admin = site.certify("controller/c1")
        settle("alone")
        assert client.recv(100) == b""
    assert "issued by an unknown CA" in page(former).stdout
    wait_for(lambda: shown() == new.certificate.read_text(), what="the new authority alone")
    site.ask("table", "create", "served")


def test_files_that_others_would_refuse_are_logged_and_not_used(site, tmp_path):
    def is_refused(step, why):
        site.add_user(step)
        wait_for(lambda: why in (tmp_path / "c1.log").read_text(), what=why)
        site.ask("group", "list")

    site.start_controller()
    site.start_node()
    (site.renew("controller/c1") / "certificate.pem").write_text("")
    is_refused("empty", "has no certificate that can be read")
    site.renew("controller/c1", usage="clientAuth")
    is_refused("one-sided", "must include both serverAuth and clientAuth")
    site.renew("controller/c1", days=0)
    is_refused("ended", "certificate has expired")
    site.renew("controller/c1", kind=["rsa:512"])
    is_refused("weak", "key too small")
    site.signer = Authority(tmp_path / "stranger")
    site.renew("controller/c1")
    is_refused("foreign", "unable to get local issuer")


def test_a_certificate_ends_with_its_authority(site, tmp_path):
    controller = {"admin": address()}
    site.start_controller("--listen-admin", controller["admin"])
    site.start_node()
    site.renew("controller/c1", days=365)
    site.add_user("renewed")
    wait_for(lambda: "has a new certificate" in (tmp_path / "c1.log").read_text(), what="the new certificate")
    site.ask("group", "list")
    end = value(controller, "kv_security_certificate_expiry_timestamp_seconds")
    assert 1 < (end - time.time()) / 86_400 <= 2


@pytest.mark.extended
def test_a_cluster_that_was_opened_can_be_closed_again(site):
    site.start_controller()
    site.start_node()
    site.ask("security", "accept")
    site.ask("security", "disable", "--yes")
    site.start("kvrouter", "router/r1", "--listen-resp", address(), "--controllers", site.address)
    wait_for(lambda: (site.directory / "r1/state").exists(), what="a router that knows the mode")
    # Both dial in plain text after this.
    for process in site.processes[1:]:
        process.terminate()
        process.wait()
    site.start_node()
    site.start("kvrouter", "router/r1", "--listen-resp", address(), "--controllers", site.address)
    wait_for(lambda: site.ask("table", "create", "served", "--if-not-exists"), what="a node that serves")
    site.ask("security", "accept")
    wait_for(lambda: site.ask("security", "require", "--yes"), what="daemons that prove who they are")
    assert site.ask("security", "status")["mode"] == "require"
