"""A new cluster starts at the newest format version, which older daemons cannot join."""

import subprocess
from contextlib import ExitStack, contextmanager

from conftest import BINARIES, free_port, wait_for
from fake_cluster import HIGHEST
from harness.versions import FORMATS


@contextmanager
def controller(programs, directory, name, ports):
    """Yields the path of its log."""
    log = directory / f"{name}.log"
    peers = ",".join(f"{peer}=127.0.0.1:{port}" for peer, port in ports.items())
    with log.open("w") as output, subprocess.Popen(
            [programs / "kvcontrollerd", f"--name={name}", f"--data={directory / name}", f"--peers={peers}",
             f"--listen-rpc=127.0.0.1:{ports[name]}"], stdout=output, stderr=output) as process:
        try:
            yield log
        finally:
            process.kill()


def test_an_older_controller_is_named_before_anything_is_stored(tmp_path, latest_release):
    ports = {name: free_port() for name in ("c1", "c2", "c3")}
    identities = [tmp_path / name / "quorum/identity" for name in ports]
    with ExitStack() as running:
        log = running.enter_context(controller(BINARIES, tmp_path, "c1", ports))
        running.enter_context(controller(BINARIES, tmp_path, "c2", ports))
        with controller(latest_release / "programs", tmp_path, "c3", ports):
            refusal = (f"c3 supports format versions up to {FORMATS[latest_release.name]}, but a new cluster starts at "
                       f"{HIGHEST}: install a newer version for c3")
            wait_for(lambda: refusal in log.read_text(), what="the refusal")
            assert not any(path.exists() for path in identities)
        running.enter_context(controller(BINARIES, tmp_path, "c3", ports))
        wait_for(lambda: all(path.exists() for path in identities), what="the metadata group")
        assert {path.read_bytes()[:8] for path in identities} == {b"RKQRUM02"}
