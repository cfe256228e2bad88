"""A playground never replaces a CA root secret that the operator supplied."""

import shutil

import pytest
from conftest import Cluster, running

SECRET, OTHER = "5e" * 32, "7a" * 32
COPY, CONTROLLER = "authority/seal", "controller-1/data/security/seal"


def put(path, secret):
    path.parent.mkdir(parents=True)
    path.write_text(secret + "\n")


@pytest.mark.parametrize("place", [COPY, CONTROLLER])
def test_a_new_playground_uses_an_existing_secret(tmp_path, place):
    put(tmp_path / place, SECRET)
    with running(Cluster(tmp_path)):
        assert [path.read_text().strip() for path in tmp_path.rglob("seal")] == [SECRET] * 2


def test_conflicting_secrets_are_refused_and_kept(tmp_path):
    put(tmp_path / COPY, SECRET)
    put(tmp_path / CONTROLLER, OTHER)
    cluster = Cluster(tmp_path)
    try:
        assert cluster.kvctl("playground", "up", "--detach", "--port-base", cluster.port_base).returncode == 7
    finally:
        cluster.kvctl("playground", "down")
    assert [(tmp_path / place).read_text().strip() for place in (COPY, CONTROLLER)] == [SECRET, OTHER]


@pytest.mark.extended
def test_a_controller_gets_its_secret_back(fresh_cluster):
    cluster, seal = fresh_cluster, fresh_cluster.directory / CONTROLLER
    secret = seal.read_text()
    cluster.down()
    shutil.rmtree(seal.parent)
    put(seal, OTHER)
    assert cluster.kvctl("playground", "up", "--detach").returncode == 7
    assert seal.read_text().strip() == OTHER
    seal.write_text(secret)
    (cluster.directory / COPY).unlink()
    cluster.up()
    assert seal.read_text() == (cluster.directory / COPY).read_text() == secret
