"""A controller whose etcd gives the errors that etcd has, drawn: which, from which members, from which request on, in the form of which
version. Whatever they are:

- while one member is well, the cluster takes changes;
- when none is, operators are told so in the words of the answer;
- when it is over, the controller goes on by itself;
- every change that was acknowledged is there, and none was made twice.

RANGEKEEPER_SEED (1) draws another session.
"""

import itertools
import json
import os
import random
import time
from typing import NamedTuple

import pytest
from conftest import wait_for
from etcd_gateway import EtcdGateway, Fault
from test_etcd import Etcd, OneController, close, metric, pytestmark  # noqa: F401

SEED = int(os.environ.get("RANGEKEEPER_SEED", "1"))
STREAMS = ("/v3/watch", "/v3/lease/keepalive")


class Error(NamedTuple):
    status: int
    #: gRPC's; None for plain text.
    code: int | None
    text: str
    may_be_carried_out: bool = False


#: Of one member, or of what stands before it: etcd's api/v3rpc/rpctypes/error.go and embed/serve.go.
OF_A_MEMBER = [
    Error(408, 1, "grpc: the client connection is closing", True),
    Error(500, 2, "context deadline exceeded", True),
    Error(504, 4, "context deadline exceeded", True),
    Error(429, 8, "etcdserver: too many requests"),
    Error(400, 9, "etcdserver: rpc not supported for learner"),
    Error(503, 14, "etcdserver: no leader"),
    Error(503, 14, "etcdserver: server stopped", True),
    Error(503, 14, "etcdserver: request timed out", True),
    Error(502, None, "Bad Gateway: no server is available", True),
    Error(400, None, "CommonName of client sending a request against gateway will be ignored and not used as expected"),
    Error(400, None, "Client sent an HTTP request to an HTTPS server."),
    Error(0, None, "", True),
]
#: All members give them alike, until an operator has seen to it.
OF_ALL = [
    Error(403, 7, "etcdserver: permission denied"),
    Error(400, 3, "etcdserver: authentication failed, invalid user ID or password"),
    Error(500, 15, "etcdserver: corrupt cluster"),
]
#: For a token that does not count any more.
OF_A_TOKEN = [Error(401, 16, "etcdserver: invalid auth token"), Error(400, 3, "etcdserver: revision of auth store is old")]


class Session:
    def __init__(self, cluster, etcd, members, seed):
        self.cluster, self.etcd, self.members = cluster, etcd, members
        self.random = random.Random(seed)
        #: 3.6 has other forms than 3.4 and 3.5.
        self.is_new = self.random.random() < 0.5
        #: The errors of members, and how many requests are answered before they begin.
        self.errors, self.spared = {}, 0
        #: Tokens that were seen, and the error for those that have ended.
        self.tokens, self.ended = set(), {}
        self.names = (f"t{number}" for number in itertools.count())
        self.made = set()
        for member in members:
            member.fault = lambda path, token, member=member: self.fault(member, path, token)

    def fault(self, member, path, token):
        self.tokens.add(token)
        self.spared -= 1
        error = self.spared < 0 and self.errors.get(member) or self.ended.get(token)
        if not error:
            return None
        body = error.text + "\n" if error.code is None else json.dumps(self.form(error, path in STREAMS))
        return Fault(error.status, body.encode(), error.may_be_carried_out and self.spared % 2 == 0)

    def form(self, error, is_stream):
        if self.is_new:
            told = {"code": error.code, "message": error.text}
            return {"error": told} if is_stream else told
        if is_stream:
            return {"error": {"grpc_code": error.code, "http_code": error.status, "message": error.text}}
        return {"error": error.text, "code": error.code, "message": error.text}

    def change(self):
        name = next(self.names)
        result = self.cluster.kvctl("table", "create", name)
        assert result.returncode == 0, result.stderr
        self.made.add(name)
        return True

    def check_going_on(self, when):
        """A change alone proves little: a session that nobody keeps alive lasts for seconds."""
        kept = sum(member.kept_alive for member in self.members)
        wait_for(lambda: sum(member.kept_alive for member in self.members) > kept + 1, what=f"a session that is kept alive {when}")
        wait_for(self.change, what=f"a change {when}")

    def begin(self, errors):
        self.spared = self.random.randrange(8)
        self.errors = errors
        # So that it may begin in the middle of a change.
        name = next(self.names)
        if self.cluster.kvctl("table", "create", name, "--request-timeout", "1s").returncode == 0:
            self.made.add(name)
        wait_for(lambda: self.spared < 0, what="requests to etcd")

    # What happens

    def some_members_fail(self):
        errors = {member: self.random.choice(OF_A_MEMBER) for member in self.random.sample(self.members, self.random.choice([1, 2, 2]))}
        self.begin(errors)
        self.check_going_on(f"while some members say {[error.text for error in errors.values()]}")

    def all_members_fail(self):
        error = self.random.choice(OF_A_MEMBER + OF_ALL)
        self.begin(dict.fromkeys(self.members, error))

        def is_told():
            status = self.cluster.kvctl("status")
            assert status.returncode != 0 and error.text in status.stdout + status.stderr, status.stdout + status.stderr
            return metric(self.cluster.daemons["controller-1"], "kvcontroller_etcd_up") == 0
        wait_for(is_told, what=f"a word of '{error.text}'")

    def tokens_end(self):
        self.ended |= dict.fromkeys(self.tokens - {""}, self.random.choice(OF_A_TOKEN))

    def etcd_restarts(self):
        self.etcd.kill(0)
        self.etcd.start(0)

    def run(self, rounds):
        happenings = [self.some_members_fail] * 4 + [self.all_members_fail] * 3 + [self.tokens_end, self.etcd_restarts]
        for happening in self.random.choices(happenings, k=rounds):
            happening()
            self.errors = {}
            self.check_going_on(f"after {happening.__name__}")
        assert self.made <= set(self.cluster.tables())
        self.cluster.check_nothing_was_decided_twice()


@pytest.mark.parametrize("rounds", [2, pytest.param(16, marks=pytest.mark.long)])
@pytest.mark.extended_cases("2")
@pytest.mark.rules
@pytest.mark.real_timers
def test_a_controller_outlasts_what_etcd_answers(tmp_path, rounds):
    etcd = Etcd(tmp_path / "etcd", members=1, flags=["--bcrypt-cost", "4"])
    members = [EtcdGateway(etcd.clients[0]) for _ in range(3)]
    password = tmp_path / "password"
    password.write_text("secret\n")
    cluster = OneController(tmp_path / "cluster", "--nodes", "1", "--replicas", "1", environment={
        "KVCONTROLLERD_METADATA": "etcd", "KVCONTROLLERD_ETCD_ENDPOINTS": ",".join(member.endpoint for member in members),
        "KVCONTROLLERD_ETCD_USER": "root", "KVCONTROLLERD_ETCD_PASSWORD_FILE": str(password)})
    try:
        etcd.leader()
        for path, body in [("user/add", {"name": "root", "password": "secret"}), ("role/add", {"name": "root"}),
                           ("user/grant", {"user": "root", "role": "root"}), ("enable", {})]:
            etcd.ask(0, f"auth/{path}", body)
        session = Session(cluster, etcd, members, f"{SEED}/{rounds}")
        cluster.up()
        session.run(rounds)
    finally:
        close(cluster)
        for member in members:
            member.close()
        etcd.close()


@pytest.mark.timing
def test_no_controller_acts_on_a_session_that_is_nearly_over(tmp_path):
    """Etcd takes the keep-alives, but its answer comes only when the last one that was answered counts no more."""
    etcd = Etcd(tmp_path / "etcd", members=1)
    member = EtcdGateway(etcd.clients[0])
    cluster = OneController(tmp_path / "cluster", "--nodes", "1", "--replicas", "1", environment={
        "KVCONTROLLERD_METADATA": "etcd", "KVCONTROLLERD_ETCD_ENDPOINTS": member.endpoint})
    began = []

    def withhold(path, token):
        if path != "/v3/lease/keepalive":
            return None
        began.append(time.monotonic())
        return Fault(503, b"no leader", True) if began[-1] < began[0] + 2.7 else None

    def times(words):
        return cluster.log_of("controller-1").count(words)

    try:
        etcd.leader()
        cluster.up()
        before = times("won the election in etcd")
        member.fault = withhold
        wait_for(lambda: began and began[-1] > began[0] + 4.5, what="keep-alives behind the outage")
        assert cluster.kvctl("table", "create", "later").returncode == 0
        assert times("won the election in etcd") <= before + 1, cluster.log_of("controller-1")
    finally:
        close(cluster)
        member.close()
        etcd.close()
