"""The audit log: every command that changes something, and its answer, in a chain that shows tampering; and the
story, which tells of commands, of what they changed, and of what else happened."""

import json
import time
import urllib.request

import pytest
import redis

from conftest import Cluster, wait_for


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    cluster = Cluster(tmp_path_factory.mktemp("audit") / "cluster", "--controllers", "3")
    cluster.up()
    # From level 3 on the story knows what belongs together.
    wait_for(lambda: cluster.json("upgrade", "status")["phase"] == "done", what="the highest level")
    yield cluster
    cluster.down()


def commands(cluster):
    result = cluster.kvctl("audit", "list", "--limit", 5000, "-o", "json")
    assert result.returncode == 0, result.stderr
    return json.loads(result.stdout)["commands"]


def last(cluster, verb):
    return [command for command in commands(cluster) if command["verb"] == verb][-1]


def test_commands_of_operators_and_clients_are_noted_with_their_answers(cluster):
    assert cluster.kvctl("table", "create", "orders").returncode == 0
    created = last(cluster, "table.create")
    assert created["outcome"] == "done" and "@" in created["caller"]
    assert json.loads(created["arguments"])["name"] == "orders"

    assert cluster.kvctl("table", "create", "orders").returncode == 7
    refused = last(cluster, "table.create")
    assert refused["outcome"] == "refused" and refused["text"].startswith("tableExists")

    client = cluster.redis()
    client.execute_command("KV.CREATE", "carts", "PARTITION", "HASH")
    by_client = last(cluster, "table.create")
    assert by_client["caller"].startswith("router"), by_client
    assert json.loads(by_client["arguments"])["partitioning"] == "HASH"

    started = cluster.kvctl("node", "drain", "node-1", "--no-wait")
    assert started.returncode == 0, started.stderr
    assert last(cluster, "drain")["text"].startswith("operation ")
    assert cluster.kvctl("node", "drain", "node-1", "--end").returncode in (0, 7)


def test_questions_are_not_noted(cluster):
    before = len(commands(cluster))
    for question in (["status"], ["ops", "list"], ["cluster", "why"], ["node", "drain", "node-2", "--dry-run"]):
        cluster.kvctl(*question)
    assert len(commands(cluster)) == before


def story(cluster, *words):
    return cluster.json("cluster", "events", *words)["entries"]


def change(cluster, *lines):
    for line in lines:
        done = cluster.kvctl(*line.split())
        assert done.returncode == 0, (line, done.stderr)


def test_the_story_tells_who_changed_what_to_what(cluster):
    assert cluster.kvctl("config", "set", "split.rate", "1234").returncode == 0
    entry = [one for one in story(cluster) if one["kind"] == "command"][-1]
    assert entry["command"]["verb"] == "config.set"
    assert [(event["type"], event["fields"]["name"], event["fields"]["to"]) for event in entry["events"]] == [("settingChanged", "split.rate", "1234")]
    shown = cluster.kvctl("cluster", "events", "--since", "yesterday").stdout
    line = next(line for line in shown.splitlines() if "split.rate is 1234" in line)
    assert "config set name=split.rate value=1234; split.rate is 1234 now" in line
    assert "UTC" in shown.splitlines()[0]
    assert cluster.kvctl("config", "set", "split.rate", "default").returncode == 0


def test_what_somebody_has_said_stays_text_on_its_line(cluster):
    assert cluster.kvctl("config", "set", "split.rate", "1\n03:00:00  anna: \x1b[2Jtable drop").returncode == 7
    for command in ("cluster events", "audit list"):
        shown = cluster.kvctl(*command.split()).stdout
        assert "\x1b" not in shown and "\n03:00:00  anna" not in shown and r"1\x0A03:00:00  anna: \x1B[2J" in shown
    refused = cluster.kvctl("cluster", "events", "table", "t" * 1_000)
    assert refused.returncode != 0 and "more than 128 bytes" in refused.stderr
    refused = cluster.kvctl("cluster", "events", "table", "t" * 100_000)
    assert refused.returncode == 7 and "the argument table is too large" in refused.stderr


def test_the_story_says_what_is_wrong_with_a_question_or_a_command(cluster):
    assert cluster.kvctl("cluster", "events", "--since", "1m", "--until", "5m").returncode == 2
    assert cluster.kvctl("cluster", "events", "--since", "9:30").returncode == 0
    for words in (("cluster", "events", "node", "node"), ("cluster", "why", "node", "never"), ("load", "slow", "--table", "never")):
        refused = cluster.kvctl(*words)
        assert refused.returncode == 7 and f"named {words[-1]}" in refused.stderr, refused
    assert cluster.kvctl("node", "drain", "nobody").returncode == 7
    assert "refused: refused" not in cluster.kvctl("cluster", "events").stdout


def test_the_story_of_a_table_has_its_commands_and_operations(cluster, tmp_path):
    assert cluster.kvctl("table", "create", "told").returncode == 0
    plan = tmp_path / "plan.json"
    plan.write_text(json.dumps(
        cluster.json("split", "told", "--at", "m", "--to", "none", "--dry-run")))
    applied = cluster.kvctl("ops", "apply", str(plan), "--wait")
    assert applied.returncode == 0, applied.stderr

    def commands_told():
        return [one for one in story(cluster, "table", "told") if "command" in one]

    told = commands_told()
    assert [one["command"]["verb"] for one in told] == ["table.create", "apply"], told
    # What was applied stands in the audit log.
    arguments = json.loads(last(cluster, "apply")["arguments"])
    assert arguments["verb"] == "split" and arguments["table"] == "told"
    operation = told[-1]["operation"]
    assert told[-1]["kind"] == "operation" and f"operation {operation} is done" in told[-1]["text"]
    assert len(story(cluster, "op", operation)) >= 2
    assert cluster.kvctl("table", "drop", "told", "--yes").returncode == 0
    # A dropped table keeps its story.
    wait_for(lambda: "told" not in [one["name"] for one in cluster.json("table", "list")["tables"]],
             what="the drop")
    assert commands_told()[-1]["command"]["verb"] == "table.drop"
    # Also one that no decision names, in a time in which nothing happened to it.
    change(cluster, "table create quiet", "table drop quiet --yes")
    wait_for(lambda: "quiet" not in [one["name"] for one in cluster.json("table", "list")["tables"]], what="the drop")
    assert story(cluster, "table", "quiet", "--until", "1h") == []
    assert cluster.json("cluster", "why", "table", "quiet")["decisions"] == []
    assert cluster.kvctl("cluster", "events", "table", "quiet", "--search", "unheard").stdout == "no entry about table quiet with these words\n"
    assert cluster.json("load", "heat", "quiet", "--by", "slow")["rows"] == []
    assert cluster.kvctl("cluster", "events", "--since", "2020-02-30T02:30:00Z").returncode == 2
    for command in (["cluster", "events"], ["cluster", "why"], ["debug", "runbook", "RK050"]):
        nothing = cluster.kvctl(*command, "table", "never")
        assert nothing.returncode == 7 and "there is no table named never" in nothing.stderr


def test_the_story_tells_who_came_to_lead(fresh_cluster):
    """In a cluster of its own: changes of a group's leader that follow each other closely are told as one."""
    cluster = fresh_cluster
    cluster.wait_until_risen()

    def settled():
        """For longer than the second after which a change is told, be it a first election that took two attempts."""
        before = cluster.groups()[0]
        time.sleep(1.5)
        group = cluster.groups()[0]
        return group["leader"] and all(group[key] == before[key] for key in ("leader", "term")) and group

    group = wait_for(settled, what="a leader that stays")
    target = next(one["node"] for one in group["replicas"] if one["node"] != group["leader"])
    moved = cluster.kvctl("group", "transfer-leader", group["id"], target, "--wait")
    assert moved.returncode == 0, moved.stderr

    def told():
        return [one["text"] for one in story(cluster, "group", group["id"])
                if one["kind"] == "leaders" and one["text"].startswith(f"{target} leads group")
                and f"instead of {group['leader']}" in one["text"]]

    wait_for(told, what="the change of leaders in the story")
    assert told()[-1] in cluster.kvctl("cluster", "why", "node", target).stdout


def test_alerts_are_in_the_story(cluster):
    alert = {"status": "firing", "labels": {"alertname": "KVTold", "instance": "here"},
             "annotations": {"summary": "something is up"}}

    def send():
        for controller in cluster.json("status")["controllers"]:
            request = urllib.request.Request(
                f"http://{controller['admin']}/alerts", json.dumps({"alerts": [alert]}).encode())
            with urllib.request.urlopen(request, timeout=10) as answer:
                assert answer.status == 200

    def told(kind):
        return [one["text"] for one in story(cluster)
                if one["kind"] == kind and "KVTold" in one["text"]]

    send()
    send()
    wait_for(lambda: told("alert"), what="the alert in the story")
    assert told("alert") == ["KVTold (instance here): something is up"]
    alert["status"] = "resolved"
    send()
    wait_for(lambda: told("relief"), what="its end in the story")


def test_words_are_looked_for_in_all_of_the_story(cluster):
    change(cluster, "table create Needle", "table create hay")
    found = cluster.json("cluster", "events", "--search", "NEEDLE create", "--limit", "1")
    assert [json.loads(one["command"]["arguments"])["name"] for one in found["entries"]] == ["Needle"] and found["omitted"] == 0
    assert story(cluster, "--search", "name=needle hay") == []
    assert "at most 8 words" in cluster.kvctl("cluster", "events", "--search", "a " * 9).stderr


@pytest.mark.extended
def test_now_is_compared_with_a_moment(cluster):
    """The differences are read from the words of decisions: each kind is made to happen."""
    change(cluster, "config set repair off", "table create shape --split m", "table create gone",
           "table create again", "config set moves.max 3")
    change(cluster, *(f"node drain {one['name']} --end" for one in cluster.json("node", "list")["nodes"] if one["state"] == "draining"))
    cluster.wait_until_healthy()
    # kvctl takes whole seconds.
    moment = int(time.time()) + 1
    wait_for(lambda: time.time() > moment, what="the next second")
    then = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(moment))
    lower, upper = cluster.json("shard", "list", "shape")["shards"]
    group = next(one for one in cluster.groups() if one["id"] == lower["group"])
    other = next(one["id"] for one in cluster.groups() if one["id"] != group["id"])
    held = [one["node"] for one in group["replicas"]]
    old = next(node for node in held if node != group["leader"])
    new = next(one["name"] for one in cluster.json("node", "list")["nodes"] if one["name"] not in held)
    change(cluster, "config set moves.max 4", "config set moves.max 5", "config set split.rate 77", "config set split.rate default",
           "table drop gone --yes", "table drop again --yes", "table create again", 'table create "new', "table create brief",
           "table drop brief --yes", "table create shape --if-not-exists", f"shard merge {lower['id']} --wait",
           "split shape --at f --to none --wait", f"shard move {lower['id']} --to {other} --wait",
           f"replace --group {group['id']} --replica {old} --with {new} --wait")
    cluster.wait_until_healthy()
    change(cluster, f"node weight {old} 5", f"node maintenance {old} --for 1h")

    def differences(*subject):
        found = cluster.json("cluster", "events", *subject, "--compare", then)
        assert "limit" not in found and found["since"] == moment * 1000
        # A busy machine may have a node found down for a moment.
        return {one["what"]: (one["then"], one["now"]) for one in found["differences"] if one["what"] not in cluster.daemons}

    cut = cluster.json("shard", "list", "shape")["shards"][1]["id"]
    of_shape = {"shape at m": (f"shard {upper['id']} began there", "merged"), "shape at f": ("one shard", f"split: shard {cut} begins there"),
                f"shard {lower['id']} of shape": (f"in group {group['id']}", f"in group {other}")}
    assert differences("table", "shape") == of_shape
    assert differences() == of_shape | {
        "setting moves.max": ("3", "5"), "table gone": ("there", ""), 'table "new': ("", "there"), "table again": ("there", "dropped and made anew"),
        f"replica of group {group['id']}": (f"on {old}", f"on {new}"), f"weight of {old}": ("10", "5"), f"maintenance of {old}": ("no", "yes")}
    assert "setting moves.max" in cluster.kvctl("cluster", "events", "--compare", then).stdout
    change(cluster, f"node maintenance {old} --end", f"node weight {old} 10")
    assert list(differences("node", old)) == [f"replica of group {group['id']}"]
    assert {"what": new, "then": "", "now": "up"}.items() <= cluster.json("cluster", "events", "node", new, "--compare", "7d")["differences"][0].items()
    assert cluster.kvctl("cluster", "events", "--compare", then, "--since", "1h").returncode == 2
    assert cluster.kvctl("cluster", "events", "table", "never", "--compare", then).returncode == 7


def test_a_runbook_has_the_answers_of_what_only_looks(cluster):
    change(cluster, "config set repair off")
    noted = commands(cluster)
    shown = cluster.kvctl("debug", "runbook", "KVNodeDown", "node", "node-2")
    assert shown.returncode == 0 and shown.stdout.startswith("Action needed now? "), shown
    assert "$ kvctl cluster why node node-2\n" in shown.stdout and "admitted new node" in shown.stdout
    assert "[ ] kvctl node remove node-2 --yes" in shown.stdout
    assert "(not run) kvctl replace NODE --wait" in cluster.kvctl("debug", "runbook", "kvnodedown").stdout
    assert "there is no node named node-99" in cluster.kvctl("debug", "runbook", "KVNodeDown", "node", "node-99").stderr
    # Its diagnosis has a verification, which is an operation.
    assert "(not run) kvctl backup verify" in cluster.kvctl("debug", "runbook", "KVBackupDamaged").stdout
    assert commands(cluster) == noted
    assert [one["text"] for one in cluster.json("debug", "runbook", "RK031")["cases"]] == ["automatic repair is off"]
    change(cluster, "config set repair default")
    assert cluster.json("debug", "runbook", "RK031")["cases"] == []
    for code in ("RK999", "README", "../README", "RK/../README"):
        refused = cluster.kvctl("debug", "runbook", code)
        assert refused.returncode == 7 and "no such runbook" in refused.stderr


@pytest.mark.parametrize("cause, page, step", [
    ("config set repair off", "RK031", "config set repair auto"),
    ("node maintenance node-4 --for 1h", "RK025 node node-4", "node maintenance node-4 --end"),
    ("node weight node-4 10", "KVDiskLow node node-4", "node weight node-4 5")])
def test_a_runbook_names_the_next_step_and_ticks_it(cluster, cause, page, step):
    wait_for(lambda: cluster.kvctl(*cause.split()).returncode == 0, what=cause)
    before = cluster.kvctl("debug", "runbook", *page.split()).stdout
    assert f"[ ] kvctl {step}  # next\n" in before and before.endswith(f": kvctl {step}\n"), before
    change(cluster, step)
    after = cluster.kvctl("debug", "runbook", *page.split()).stdout
    assert f"[x] kvctl {step}  # done\n" in after and "\nnext step " not in after, after
    change(cluster, "node weight node-4 10")


def test_the_log_outlives_its_controller_and_can_be_checked_against_a_noted_head(cluster):
    assert cluster.kvctl("config", "set", "repair", "auto").returncode == 0
    verdict = json.loads(cluster.kvctl("audit", "verify", "-o", "json").stdout)
    assert verdict["isWhole"] and verdict["fault"] is None
    noted = verdict["head"]

    status = json.loads(cluster.kvctl("status", "-o", "json").stdout)
    acting = next(one["name"] for one in status["controllers"] if one["acting"])
    cluster.kill(acting)
    wait_for(lambda: cluster.kvctl("config", "set", "repair", "propose").returncode == 0,
             what="a controller that acts")
    assert last(cluster, "config.set")["outcome"] == "done"

    since = cluster.kvctl("audit", "verify", "--since", noted)
    assert since.returncode == 0 and "intact" in since.stdout, since.stdout
    number, seal = noted.split(":")
    forged = f"{number}:{'0' * len(seal)}"
    broken = cluster.kvctl("audit", "verify", "--since", forged)
    assert broken.returncode == 5 and "does not match the recorded head hash" in broken.stdout
    later = cluster.kvctl("audit", "verify", "--since", f"{10 ** 9}:{seal}")
    assert later.returncode == 5 and "missing" in later.stdout
    for text in ("yesterday", f"{2 ** 64 - 1}:{seal}"):
        nonsense = cluster.kvctl("audit", "verify", "--since", text)
        assert nonsense.returncode == 2 and "NUMBER:SEAL" in nonsense.stderr
