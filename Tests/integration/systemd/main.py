"""Runs as a service of the container that boot.sh boots: the checks of the module that /out/module names,
one after the other, and writes to /out/results.json how each ended. Standard library alone."""

import importlib
import json
import os
import shutil
import time
import traceback
from pathlib import Path

import checks


def main():
    # Pages are found without its index, which takes long to make.
    Path("/var/lib/man-db/auto-update").unlink(missing_ok=True)
    shutil.copy("/out/stalled_calls.so", "/usr/lib/stalled_calls.so")
    results = {}
    for function in importlib.import_module(Path("/out/module").read_text()).CHECKS:
        begun = time.monotonic()
        print(f"--- {function.__name__}", flush=True)
        try:
            results[function.__name__] = {"passed": True, "text": function() or ""}
        except Exception:
            text = traceback.format_exc()
            log = checks.run("journalctl", "--no-pager", "--lines=60", code=None).stdout
            results[function.__name__] = {"passed": False, "text": f"{text}\n{log}"}
            print(text, flush=True)
        print(f"    {time.monotonic() - begun:.1f} s {results[function.__name__]['text'][:200]}",
              flush=True)
        Path("/out/results.new").write_text(json.dumps(results))
        os.replace("/out/results.new", "/out/results.json")


if __name__ == "__main__":
    main()
