"""Users, modes and certificates of a cluster, for a router beside the scripted ones of fake_cluster.py."""

import functools
import hashlib
import os
import struct
import subprocess
import time
from dataclasses import dataclass, field

from fake_cluster import blob, frame, sequence
from test_router import Router

SECURITY = 50
OPEN, ACCEPT, REQUIRE = 0, 1, 2
READ, WRITE, CREATE, DROP, ALL = 1, 2, 4, 8, 15
VIEWER, OPERATOR, ADMIN = 1, 2, 3
P256 = ("ec", "-pkeyopt", "ec_paramgen_curve:prime256v1")


@dataclass
class User:
    """`rules`: rights by pattern."""

    name: str
    password: str | None = None
    rules: dict = field(default_factory=dict)
    role: int = 0
    is_enabled: bool = True

    def encode(self):
        passwords = [] if self.password is None else [blob(verifier(self.password))]
        rules = [blob(pattern) + struct.pack("<B", rights) for pattern, rights in self.rules.items()]
        return (blob(self.name) + struct.pack("<B", self.is_enabled) + sequence(passwords)
                + struct.pack("<B", self.role) + sequence(rules))


@functools.cache
def verifier(password):
    """As `Password` of the module Cryptography writes it. Cached, because a new salt is a password change and ends sessions."""
    salt = os.urandom(16)
    return bytes([14]) + salt + hashlib.scrypt(
        password.encode(), salt=salt, n=1 << 14, r=8, p=1, maxmem=64 << 20, dklen=32)


#: The organizational unit of certificates, and the daemons' `security.cluster`.
CLUSTER = "production"


def openssl(*arguments):
    return subprocess.run(["openssl", *map(str, arguments)], check=True, capture_output=True).stdout


class Authority:
    """Certificates of an authority of one's own, as files."""

    def __init__(self, directory, above=None, days=2):
        """`above`: the authority of which this is an intermediate one."""
        directory.mkdir(exist_ok=True)
        self.directory, self.above = directory, above
        self.certificate = directory / "ca.pem"
        signer = ("-CA", above.certificate, "-CAkey", above.directory / "ca.key") if above else ()
        openssl("req", "-x509", "-newkey", *P256, "-nodes", *signer,
                "-days", days, "-subj", f"/CN={directory.name}", "-keyout", directory / "ca.key", "-out", self.certificate)

    def issue(self, identity, hosts="", serial=None, days=2, usage="serverAuth,clientAuth", kind=P256, subject=f"/O=x/OU={CLUSTER}"):
        """Paths of the certificate and the key of `user/anna`."""
        name = identity.replace("/", "-")
        paths = [self.directory / f"{name}{end}" for end in (".pem", ".key", ".csr", ".names")]
        certificate, key, request, names = paths
        names.write_text(f"subjectAltName=URI:rangekeeper://{identity}{hosts}\nauthorityKeyIdentifier=keyid\n"
                         f"extendedKeyUsage={usage}\n")
        openssl("req", "-newkey", *kind, "-nodes", "-subj", subject, "-keyout", key, "-out", request)
        openssl("x509", "-req", "-days", days, "-in", request, "-CA", self.certificate,
                "-CAkey", self.directory / "ca.key", "-set_serial", serial or f"0x{os.urandom(19).hex()}",
                "-extfile", names, "-out", certificate)
        if self.above:
            certificate.write_text(certificate.read_text() + self.certificate.read_text())
        return certificate, key

    @property
    def der(self):
        return openssl("x509", "-in", self.certificate, "-outform", "DER")


class Security:
    """What a controller tells the routers, and how one of them is started with it."""

    def __init__(self, fake, directory, authority):
        self.fake, self.directory, self.authority = fake, directory, authority
        self.number, self.mode, self.users, self.revoked = 0, ACCEPT, [], []

    def state(self):
        self.number += 1
        authorities = [struct.pack("<IB", 0, 2) + blob(self.authority.der)]
        revoked = [blob(f"rangekeeper://{identity}") + struct.pack("<Q", int(time.time() * 1000))
                   for identity in self.revoked]
        return (struct.pack("<QBB", self.number, self.mode, 0) + sequence(authorities) + sequence(revoked)
                + sequence([user.encode() for user in self.users]))

    def tell(self, **changes):
        """Changes mode, users or revoked identities, and sends that to all routers."""
        vars(self).update(changes)
        state = frame(SECURITY, self.state())

        async def push():
            for writer in self.fake.watchers:
                writer.write(state)

        self.fake.call(push())

    def start(self, log, *flags, users=(), **options):
        """A router that knows `users` from its last run."""
        self.users = list(users)
        content = b"RKTRST01" + self.state()
        (self.directory / "state").write_bytes(content + hashlib.sha256(content).digest())
        certificate, key = self.authority.issue("router/router-1", ",DNS:localhost,IP:127.0.0.1")
        return Router(
            self.fake, log, "--name=router-1", f"--security-dir={self.directory}",
            f"--security-certificate={certificate}", f"--security-key={key}",
            f"--security-authorities={self.authority.certificate}", f"--security-cluster={CLUSTER}", *flags, **options)
