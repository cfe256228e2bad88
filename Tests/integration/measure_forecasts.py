"""What `kvctl cluster whatif` foretells, beside what came when it was made to happen: a line of a table for each event.

    RANGEKEEPER_BIN=.build/release python3 measure_forecasts.py            # all: twenty minutes
    RANGEKEEPER_BIN=.build/release python3 measure_forecasts.py rack load

Each event has a new playground with the same records and 300 requests/s. `disk` mounts a file system, which needs root.
"""

import collections
import json
import pathlib
import re
import subprocess
import sys
import tempfile
import time

from conftest import BINARIES, Cluster, fill_up, run, wait_for

RATE = 300
#: Some rules wait for minutes. Forecasts go by the same settings.
SETTINGS = {"split.rate": 450, "split.sustain": "5s", "split.quiet": "10s", "rebalance.quiet": "5s", "rebalance.sustain": "10s",
            "repair.grace": "0s"}
#: For which the fact is watched.
SECONDS = 30


def load(cluster, seconds):
    """Requests in the background; the report tells how long anybody waited for a key."""
    return subprocess.Popen(
        [BINARIES / "kvbench", f"--port={cluster.resp_port}", "--workload=mixed", "--records=50000", "--value-bytes=1000",
         f"--rate={RATE}", "--connections=32", f"--duration={seconds}s", "--json"], stdout=subprocess.PIPE, text=True)


def leader(cluster, place=0):
    """A node that leads; the next one for another `place`."""
    return sorted({group["leader"] for group in cluster.groups()})[place]


def follower_with_a_disk(cluster):
    """A node whose data is on a file system of 3 GiB."""
    name = leader(cluster)
    data = pathlib.Path(cluster.daemons[name]["data"][0])
    cluster.kill(name)
    kept = data.with_name("kept")
    data.rename(kept)
    data.mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=3g", "tmpfs", data], check=True)
    subprocess.run(["cp", "-a", f"{kept}/.", data], check=True)
    cluster.start(name)
    cluster.wait_until_healthy(60)
    return name


def settle(cluster):
    """Until rules have evened out the new cluster, and leaders have forgotten how fast the records came."""
    def rests():
        operations = cluster.json("ops", "list")["operations"]
        ended = max([began, *(one.get("endedAt") or time.time() * 1_000 for one in operations)])
        return time.time() * 1_000 - ended > 20_000
    began = time.time() * 1_000
    wait_for(rests, 120, "a cluster at rest")


def lose(names):
    return lambda cluster, chosen: cluster.kill(*names(cluster, chosen))


def in_zone(cluster, zone):
    return [node["name"] for node in cluster.json("node", "list")["nodes"] if node["zone"] == zone]


def come_back(cluster, name):
    cluster.kill(name)
    time.sleep(3)
    cluster.start(name)


def lose_and_add(cluster, name):
    cluster.kill(name)
    cluster.kvctl("playground", "add", "--count", "2")


def with_small_shards(cluster):
    for name, value in (("merge.bytes", "16MiB"), ("split.bytes", "75MiB")):
        done = cluster.kvctl("config", "set", name, value)
        assert done.returncode == 0, done.stderr
    return "2x"


def double_records(cluster, _):
    """By few and large ones, so that requests stay about what they are."""
    run("kvbench", "--port", cluster.resp_port, "--workload", "load", "--records", "500", "--value-bytes", "100000", "--rate", "100")


#: Title; what the question is about; the question; how it is made to happen.
EVENTS = {
    "node": ("a node dies", leader, "cluster whatif --lose {}", lose(lambda cluster, name: [name])),
    "two": ("two nodes die at once", lambda cluster: f"{leader(cluster)},{leader(cluster, 1)}", "cluster whatif --lose {}",
            lose(lambda cluster, names: names.split(","))),
    "rack": ("a rack is lost", lambda cluster: "zone-2", "cluster whatif --lose {}", lose(in_zone)),
    "spare": ("the spare dies", lambda cluster: "node-7", "cluster whatif --lose {}", lose(lambda cluster, name: [name])),
    "controller": ("the acting controller dies", lambda cluster: next(
        one["name"] for one in cluster.json("controller", "list")["controllers"] if one["acting"]), "cluster whatif --lose {}",
        lose(lambda cluster, name: [name])),
    "load": ("the load doubles", lambda cluster: "2x", "cluster whatif --load {}", lambda cluster, _: load(cluster, SECONDS)),
    "add": ("two nodes join", lambda cluster: "2", "cluster whatif --add {}",
            lambda cluster, number: cluster.kvctl("playground", "add", "--count", number)),
    "disk": ("a disk fills up", follower_with_a_disk, "cluster whatif --fill {}",
             lambda cluster, name: fill_up(cluster.daemons[name]["data"][0])),
    "back": ("a node dies and comes back", leader, "cluster whatif --lose {} --for 3s", come_back),
    "both": ("a node dies, and two join", leader, "cluster whatif --lose {} --add 2", lose_and_add),
    "setting": ("a setting is changed", lambda cluster: "200", "cluster whatif --set split.rate={}",
                lambda cluster, rate: cluster.kvctl("config", "set", "split.rate", rate)),
    "data": ("the records double", with_small_shards, "cluster whatif --data {}", double_records),
}


def spread(nodes):
    """Replicas by node, the most first."""
    return " ".join(str(count) for count in sorted((node["replicas"] for node in nodes if node), reverse=True))


def operations(entries):
    kinds = collections.Counter(match[1] for entry in entries if entry["kind"] == "operation" and (
        match := re.match(r"operation \d+ (\w+)", entry["text"])))
    return ", ".join(f"{count} × {kind}" for kind, count in sorted(kinds.items())) or "no operation"


def seconds(milliseconds):
    return "never" if milliseconds is None else f"{milliseconds / 1_000:.1f} s"


def unserved(groups):
    return f"; {groups} groups are not served any more" if groups else ""


def foretold(answer):
    """In words, with the same figures as `came`."""
    waits = [outage["lasts"] for outage in answer["outages"] if "lasts" in outage]
    wait = f"clients wait {seconds(max(waits))}" if waits else "clients notice nothing"
    wait += unserved(sum(len(outage["groups"]) for outage in answer["outages"] if "lasts" not in outage))
    whole = f"; whole after {seconds(answer['course'].get('wholeAfter'))}" if answer["course"].get("replaced") else ""
    return f"{wait}{whole}; {operations(answer['events'])}; replicas {spread([node.get('after') for node in answer['nodes']])}"


def came(cluster, answer, file, since, bench):
    report = json.loads(bench.communicate()[0])
    fact = cluster.json("cluster", "whatif", "--compare", file)
    whole = f"; whole after {seconds(fact['fact'].get('wholeAfter'))}" if fact["fact"].get("replaced") else ""
    entries = [one for one in cluster.json("cluster", "events", "--since", "10m")["entries"] if one["at"] >= since]
    stopped = unserved(sum(group["leader"] is None for group in cluster.groups()))
    return (f"clients wait {seconds(report['stallMicros']['max'] / 1_000)}{stopped}{whole}; {operations(entries)}; "
            f"replicas {spread([node.get('fact') for node in fact['nodes']])}")


def measure(event, directory):
    title, choose, question, happen = EVENTS[event]
    cluster = Cluster(directory / "cluster", "--nodes", "7", "--zones", "3", "--groups", "4", "--controllers", "3")
    bench = None
    try:
        cluster.up()
        cluster.wait_until_risen()
        for name, value in SETTINGS.items():
            assert cluster.kvctl("config", "set", name, value).returncode == 0
        run("kvbench", "--port", cluster.resp_port, "--workload", "load", "--records", "50000", "--value-bytes", "1000", "--pipeline", "8")
        chosen = choose(cluster)
        settle(cluster)
        bench = load(cluster, SECONDS + 15)
        time.sleep(12)
        words = question.format(chosen).split()
        answer, file = cluster.json(*words), directory / "forecast.json"
        file.write_text(json.dumps(answer))
        since = int(time.time() * 1_000)
        happen(cluster, chosen)
        print(f"| {title} | `{' '.join(words)}` | {foretold(answer)} | {came(cluster, answer, file, since, bench)} |", flush=True)
    finally:
        if bench:
            bench.kill()
        cluster.kvctl("playground", "down")
        subprocess.run(["umount", "-q", "-l", *map(str, directory.glob("cluster/node-*/data"))], check=False, capture_output=True)


def main():
    print("| event | asked | foretold | came |\n|---|---|---|---|")
    for event in sys.argv[1:] or EVENTS:
        with tempfile.TemporaryDirectory() as directory:
            measure(event, pathlib.Path(directory))


if __name__ == "__main__":
    main()
