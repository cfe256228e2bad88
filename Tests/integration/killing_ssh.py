"""Stands in for ssh on a lab's operator machine, and kills kvctl as soon as it has sent a request of a new kind.

The host still runs that request, so repeating a command until it succeeds interrupts it after each of its steps,
including those that it does not display. ~/requests has one file per kind seen. Without ~/armed, they are only recorded.
CommandLoop.swift defines the framing.
"""

import contextlib
import hashlib
import os
import re
import signal
import subprocess
import sys
from pathlib import Path


def is_new(script, content):
    # Host numbers, package files, digests and IDs make no difference. Of all inputs, only the inventory does.
    text = script + (content if b"state/inventory" in script else b"")
    kind = re.sub(rb"[\w.-]+\.deb|[0-9a-f]{8,}|\d+", b"#", text)
    try:
        with (Path.home() / "requests" / hashlib.sha256(kind).hexdigest()).open("xb") as file:
            file.write(text)
    except FileExistsError:
        return False
    return True


def main():
    kvctl, requests = os.pidfd_open(os.getppid()), sys.stdin.buffer
    with subprocess.Popen(["/usr/bin/ssh", *sys.argv[1:]], stdin=subprocess.PIPE) as ssh:
        # kvctl must see the end of ssh's output.
        os.close(1)
        for line in requests:
            header = re.fullmatch(rb"\d+ (\d+) (\d+)\n", line)
            body = [requests.read(int(size)) for size in header.groups()] if header else []
            if body and is_new(*body) and (Path.home() / "armed").exists():
                with contextlib.suppress(ProcessLookupError):
                    signal.pidfd_send_signal(kvctl, signal.SIGKILL)
            ssh.stdin.write(b"".join([line, *body]))
            ssh.stdin.flush()
    return ssh.returncode


if __name__ == "__main__":
    sys.exit(main())
