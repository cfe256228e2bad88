"""The clusters on which incidents are injected. Each is created from a directory and has `Cluster`'s interface."""

from conftest import Clock, Cluster, StallableCluster, preloadable, wait_for
from fake_security import Authority
from s3_double import S3Double
from test_own_authority import Site, address
from test_partitions import PORT, NetworkCluster

#: Three nodes with replicas, one in each zone. The spare, node-4, shares zone-1 with node-1.
ZONES = ("--zones", "3")


def succeed(cluster, *arguments):
    result = cluster.kvctl(*arguments)
    assert result.returncode == 0, f"{arguments}: {result.stdout}{result.stderr}"


def playground(*flags):
    return lambda directory: Cluster(directory, *ZONES, *flags)


def stallable(directory):
    return StallableCluster(directory, preloadable("stalled_disk", directory.parent), *ZONES)


class SteppedClockCluster(Cluster):
    """node-2 has a wall clock of its own."""

    def up(self):
        super().up()
        self.clock = Clock(self.directory / "clock", preloadable("stepped_clock", self.directory))
        succeed(self, "playground", "stop", "node-2")
        self.environment = self.clock.environment
        self.start("node-2")
        self.environment = {}


class BackedUpCluster(Cluster):
    def __init__(self, directory):
        self.store = S3Double()
        self.store.page = 1_000
        super().__init__(directory, "--backup-destination", self.store.place(), environment=self.store.environment)

    def down(self):
        try:
            super().down()
        finally:
            self.store.close()


class PartitionableCluster(NetworkCluster):
    """With admin endpoints, and with a second router, without which several machines are at risk."""

    HOSTS = NetworkCluster.HOSTS | {"router-2": 22}

    @property
    def daemons(self):
        return {name: {"admin": f"{self.net}.{host}:{PORT + 1}", "resp" if "router" in name else "rpc": self.address(name)}
                for name, host in self.HOSTS.items()}

    def command(self, name):
        return [*super().command(name), "--listen-admin", self.daemons[name]["admin"]]


class ExternalCACluster(Cluster):
    """Its daemons cannot renew their certificates. Clients and the console need no login."""

    DAYS = 365

    def __init__(self, directory):
        self.directory = directory
        (directory / "logs").mkdir(parents=True)
        self.site = Site(directory)
        self.site.signer = Authority(directory / "lasting", days=self.DAYS)
        self.site.trust(self.site.signer)
        self.site.admin = self.site.certify("controller/controller-1")
        self._info = {
            "controllers": [{"name": "controller-1", "admin": address(), "rpc": self.site.address}],
            "nodes": [{"name": f"node-{number}", "admin": address(), "rpc": address()} for number in (1, 2, 3)],
            "routers": [{"name": "router-1", "admin": address(), "resp": address()}]}

    @property
    def info(self):
        return self._info

    def up(self):
        join = ("--controllers", self.site.address)
        # Tuned as playgrounds are.
        bootstrap = ("--security-mode=require", "--gray-detection=off", "--traffic-detection=off", "--node-suspect-after=3s",
                     "--moves-handover=off")
        for kind, program, listener, flags in (("controller", "kvcontrollerd", "rpc", bootstrap),
                                               ("node", "kvnode", "rpc", join), ("router", "kvrouter", "resp", join)):
            for daemon in self.info[f"{kind}s"]:
                self.site.start(program, f"{kind}/{daemon['name']}", f"--listen-{listener}", daemon[listener],
                                "--listen-admin", daemon["admin"], *flags, days=self.DAYS)
        self.wait_until_healthy()
        wait_for(lambda: self.site.ask("security", "accept"), what="optional authentication")
        wait_for(lambda: self.redis().ping(), what="an anonymous client")

    def down(self):
        self.site.stop()

    def kvctl(self, *arguments):
        return self.site.kvctl(self.site.admin, *arguments)

    def install_certificate(self, identity, days):
        self.site.renew(identity, days=days)
        # Daemons reread their files once a minute, and when the users change.
        self.site.add_user(f"reload-{days}")
