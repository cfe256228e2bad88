"""How long each page of the console takes in chromium, and what it fetches, with 200 nodes, 100,000 shards and a month of history.

    RANGEKEEPER_BIN=.build/release python3 measure_console.py [--pictures DIRECTORY] [PAGE...]      # three minutes

The controller is real, nodes are those of `kvsim fleet`, routers are canned. Every history is as full as it gets: load of 31 days,
the log of decisions, the audit log, ended operations, slow requests of each router. Fails if a page fetches more than 1 MB.
"""

import argparse
import concurrent.futures
import contextlib
import itertools
import os
import pathlib
import random
import re
import shutil
import statistics
import struct
import tempfile
import time

from admin_client import AdminClient
from canned_daemons import CannedDaemons
from fake_cluster import blob, crc32c
from fleet_controller import FleetController
from playwright.sync_api import TimeoutError as BrowserTimeout
from playwright.sync_api import sync_playwright

NODES, GROUPS, SHARDS, ROUTERS = 200, 1_000, 100_000, 20
SHAPE = ["--nodes", NODES - 1, "--spares", 1, "--groups", GROUPS, "--shards", SHARDS]
PAGES = ["overview", "overview?span=30d", "metrics", "nodes", "node", "tables", "table", "operations", "operations?op=1",
         "events?span=30d", "heat", "heat?span=30d", "clients", "backups", "whatif", "settings"]
SIZES = {"desk": (1280, 800), "wall": (3840, 2160), "telephone": (390, 844)}
BYTES_MAX = 1_000_000
#: Commands that fill the audit log and the log of decisions; operations that are kept.
COMMANDS, OPERATIONS = 5_000, 200
AT_ONCE = 10

#: Notes, in milliseconds from the request for the page on, when it first shows an answer and when it waits for none any more.
#: Counts the answers that are still to come, which may be some that nothing waits for.
WATCH = """window.pending = 0;
const plainFetch = fetch;
window.fetch = (...given) => (pending++, plainFetch(...given).finally(() => setTimeout(() => pending--, 300)));
new MutationObserver(() => {
    const page = document.querySelector('main > .page');
    const note = (name) => requestAnimationFrame(() => setTimeout(() => { window[name] ??= performance.now(); }));
    if (!page) return;
    const isComplete = !page.querySelector('.waiting, .graph-values:empty');
    const first = page.matches('.overview') ? '[data-health]' : '[data-line], .tile, .heatmap, table, .question';
    if (isComplete || page.querySelector(first)) note('firstAt');
    if (isComplete) note('wholeAt');
}).observe(document, {childList: true, subtree: true, characterData: true, attributes: true});"""
#: With the bytes of files and answers, uncompressed; not with those of the next round of questions.
FIGURES = """() => [firstAt, wholeAt, performance.getEntries().filter((one) => one.startTime < wholeAt + 1000)
    .reduce((sum, one) => sum + (one.decodedBodySize ?? 0), 0)]"""


# The history of load

def short(number):
    return bytes([number]) if number < 0x80 else bytes([number & 0x7F | 0x80]) + short(number >> 7)


def column(tables, start, minutes):
    """As full as it may be, and with other bounds than its neighbours: the dearest that a picture can be made of."""
    pieces = 7 if minutes == 1 else 3
    body, before = b"", 0
    for place, table in enumerate(tables):
        cuts = [0, *sorted(random.sample(range(1, table["virtualRanges"]), pieces - 1)), None]
        for begin, end in itertools.pairwise(cuts):
            requests = ((end or table["virtualRanges"]) - begin) * minutes * (200 + abs(start % 1_440 - 720)) // (1 + place % 5)
            key = b"\0\0" if begin == 0 else b"\2\0"
            bound = b"\0" if end is None else b"\1\0\2" + struct.pack(">H", end)
            body += short(table["id"] - before) + key + bound + b"".join(map(short, (requests, requests, requests * 2_000, requests * 8)))
            before = table["id"]
    return struct.pack("<BIII", 2, start, minutes, minutes * 60) + blob(body)


def write_heat(file, cluster, tables):
    now = int(time.time()) // 60
    day = (now - 1_425) // 15 * 15
    records = [struct.pack("<BI", 1, table["id"]) + blob(table["name"]) + struct.pack("<H", table["virtualRanges"]) for table in tables]
    records += [column(tables, start, 15) for start in range(day - 30 * 1_440, day, 15)]
    records += [column(tables, start, 1) for start in range(day, now)]
    content = b"RKHEAT01" + struct.pack("<Q", int(cluster, 16)) + b"".join(records)
    file.write_bytes(content + struct.pack("<I", crc32c(content)))


# The cluster

def make_history(controller):
    def set_often(first):
        with AdminClient(controller.rpc) as client:
            for number in range(first, COMMANDS, AT_ONCE):
                assert client.call("config.set", name="split.bytes", value=f"{65 + number}GiB")["ok"]

    with concurrent.futures.ThreadPoolExecutor(AT_ONCE) as pool:
        list(pool.map(set_often, range(AT_ONCE)))
    for group in controller.call("groups")["groups"][:OPERATIONS]:
        # On a busy machine some have no leader for a moment, and are refused.
        controller.client.call("transfer", group=group["id"], node=next(one["node"] for one in group["replicas"] if one["node"] != group["leader"]))


@contextlib.contextmanager
def large_cluster(directory):
    controller = FleetController(directory, SHAPE)
    with controller.running():
        # The reported load would not follow shards that move.
        for rule in ("repair", "rebalance", "split.hot"):
            controller.call("config.set", name=rule, value="propose")
        status, tables = controller.call("status"), controller.call("tables")["tables"]
    write_heat(controller.data / "heat", status["cluster"], tables)
    with controller.running(), contextlib.closing(CannedDaemons(controller.rpc, status, tables, ROUTERS)) as canned, \
            controller.fleet(canned.node_admin):
        make_history(controller)
        yield controller


# The pages

def visit(browser, controller, place):
    """With nothing in the browser's cache."""
    if place in ("node", "table"):
        place += f"?{place}={controller.call(place + 's')[place + 's'][0]['name']}"
    context = browser.new_context(viewport={"width": 1280, "height": 800})
    page = context.new_page()
    page.add_init_script(WATCH)
    page.goto(f"http://{controller.admin}/console/#{place}")
    page.wait_for_function("() => window.firstAt && window.wholeAt", polling=200, timeout=120_000)
    # A forecast has the lowest priority: on a busy machine it takes minutes.
    with contextlib.suppress(BrowserTimeout):
        page.wait_for_function("() => !pending", polling=200, timeout=10_000)
    return context, page


def measure(browser, controller, place, times):
    seen = []
    for _ in range(times):
        context, page = visit(browser, controller, place)
        seen.append(page.evaluate(FIGURES))
        context.close()
        time.sleep(2)
    first, whole, size = zip(*seen)
    print(f"| `{place}` | {statistics.median(first) / 1_000:.2f} s | {statistics.median(whole) / 1_000:.2f} s | {max(size) / 1_000:.0f} kB |", flush=True)
    return max(size)


def take_pictures(browser, controller, place, directory):
    context, page = visit(browser, controller, place)
    for screen, (width, height) in SIZES.items():
        page.set_viewport_size({"width": width, "height": height})
        for scheme in ("light", "dark"):
            page.emulate_media(color_scheme=scheme)
            page.wait_for_timeout(200)
            page.screenshot(path=directory / f"{re.sub('[?].*=', '-', place)}-{screen}-{scheme}.png")
    context.close()


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("pages", nargs="*", default=PAGES)
    parser.add_argument("--times", type=int, default=5, help="of each page; the median counts")
    parser.add_argument("--pictures", type=pathlib.Path, help="a directory for screenshots of each page")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as directory, large_cluster(pathlib.Path(directory)) as controller, sync_playwright() as playwright:
        used = controller.seconds()
        time.sleep(10)
        print(f"while nobody looks the controller takes {(controller.seconds() - used) * 10:.0f} % of a processor; load average {os.getloadavg()[0]:.1f}")
        browser = playwright.chromium.launch(executable_path=shutil.which("chromium-headless-shell"), args=["--no-sandbox"])
        print("| page | first view | all of it | fetched |\n|---|---|---|---|")
        large = [place for place in options.pages if measure(browser, controller, place, options.times) > BYTES_MAX]
        assert controller.call("doctor")["isWhole"], "the cluster failed during the measurement; use an idle machine"
        for place in options.pages if options.pictures else []:
            take_pictures(browser, controller, place, options.pictures)
    assert not large, f"above {BYTES_MAX} bytes: {large}"


if __name__ == "__main__":
    main()
