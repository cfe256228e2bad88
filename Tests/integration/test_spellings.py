"""A released spelling of a command does what it did, and appears nowhere."""

import functools
import json
import re

import pytest
from conftest import REPOSITORY, run
from fake_controller import FakeController
from spellings import command_of, commands, current_spelling

#: Command lines of release 0.4, and their current spellings.
RELEASED = {
    "apply 7": "ops apply 7",
    "audit --limit 3": "audit list --limit 3",
    "certs": "certs list",
    "certs authority": "certs ca",
    "certs rotate --new-seal --yes": "certs rotate --new-root-secret --yes",
    "config": "config list",
    "data-backup drill t": "backup drill t",
    "data-backup keep --at 1h --note n": "backup keep --at 1h --note n",
    "data-backup key": "backup key",
    "data-backup kit": "backup kit --scope data",
    "data-backup list": "backup points",
    "data-backup now": "backup now --scope data",
    "data-backup status": "backup status --scope data",
    "data-backup verify --no-wait": "backup verify --scope data --no-wait",
    "data-backup verify --from / --cluster x": "backup verify --scope data --from / --cluster x",
    "del t k": "record delete t k",
    "doctor": "cluster doctor",
    "drain n --end": "node drain n --end",
    "events op 7": "cluster events op 7",
    "export t --deadline d": "table export t --ttl d",
    "get t k": "record get t k",
    "group revive 3 --yes": "group unsafe-recover 3 --yes",
    "groups": "group list",
    "health": "cluster health",
    "heat t": "load heat t",
    "import t - --anew --note n --deadline d": "table import t - --restart --checkpoint n --ttl d",
    "import --from nonsense": "database import --from nonsense",
    "join-token --role node --for 2h": "join-token create --role node --ttl 2h",
    "join-token --end 00000000000000ff": "join-token revoke 00000000000000ff",
    "list t": "record list t",
    "login": "user login",
    "merge 3": "shard merge 3",
    "move 3 --to 2": "shard move 3 --to 2",
    "nodes": "node list",
    "put t k v": "record put t k v",
    "rebalance": "cluster rebalance",
    "recover": "metadata recover",
    "replace n": "node replace n",
    "restore": "metadata restore",
    "restore-table t --at 1h --as u": "table restore t --at 1h --as u",
    "routers": "router list",
    "runbook RK020 node n": "debug runbook RK020 node n",
    "security open --yes": "security disable --yes",
    "shards t": "shard list t",
    "slow": "load slow",
    "split list": "shard split list",
    "status": "cluster status",
    "story --words w": "cluster events --search w",
    "table create t --if-missing": "table create t --if-not-exists",
    "top --once": "load top --once",
    "transfer 1 n": "group transfer-leader 1 n",
    "upgrade finish --yes": "upgrade finalize --yes",
    "user password u --end-old": "user password u --revoke-old",
    "wait --for nonsense": "cluster wait --for nonsense",
    "whatif --add 1": "cluster whatif --add 1",
    "who": "load who",
    "why node n": "cluster why node n",
}
#: What commands read today before they send what the release sent.
EARLIER_READS = {"certs rotate --new-seal --yes": [("certs.list", {})]}
SHORT_FORMS = ("status", "doctor", "split", "replace")
#: What users read. The changelog names former spellings on purpose.
TEXTS = ["Sources/**/*.swift", "Tests/golden/help-*.txt", "README.md", "CONTRIBUTING.md", "docs/**/*.md", "Runbooks/*.md",
         *(f"dashboards/**/*.{kind}" for kind in ("md", "js", "html", "json", "yml"))]

release_0_4 = pytest.mark.parametrize("released", ["0.4"], indirect=True)


@release_0_4
def test_both_spellings_send_what_the_release_sent(released):
    with FakeController() as fake:
        def outcome(line, **options):
            fake.asked.clear()
            return run("kvctl", *line.split(), *fake.flags, **options).returncode, [*fake.asked]

        for former, current in RELEASED.items():
            code, sent = outcome(former, binaries=released / "programs")
            assert (code, EARLIER_READS.get(former, []) + sent) == outcome(former) == outcome(current), former


@release_0_4
def test_every_renamed_command_is_listed_with_its_successor(released):
    before = json.loads(run("kvctl", "help", "-o", "json", binaries=released / "programs").stdout)["commands"]
    renamed = {command["name"] for command in before if commands()[command["name"]]["replacedBy"]}
    assert renamed <= {command_of(line.split())["name"] for line in RELEASED}
    for former, current in RELEASED.items():
        assert former.startswith(SHORT_FORMS) or current_spelling(f"kvctl {former}") == f"kvctl {current}"


@functools.cache
def unmistakable():
    """Matches the former names that cannot mean anything else, even without `kvctl` before them."""
    names = [name for name, command in commands().items()
             if command["replacedBy"] and re.search("[ -]", name) and name != "join-token"]
    flags = [flag for command in commands().values() for flag in command["flags"]]
    gone = {flag["name"] for flag in flags} - {flag["name"] for flag in flags if not flag["replacedBy"]}
    return re.compile(rf"kvctl data-backup|`({'|'.join(names)})[ `]|--({'|'.join(gone)})(?![\w-])")


def former_spellings(text):
    """The lines of `text` that have one."""
    # A Swift string may continue on the next line, and `Shell.kvctl` takes the name as its first argument.
    text = re.sub(r'Shell\.kvctl\(\s*"', "kvctl ", re.sub(r'"\s+\+ "', "", text))
    return [line.strip() for line in text.splitlines()
            if unmistakable().search(line) or ("kvctl " in line and current_spelling(line) != line)]


@pytest.mark.parametrize("text", [
    "see: kvctl nodes.", '"run kvctl "\n    + "why"', 'Shell.kvctl(\n    "drain", name)', "`restore-table`", "use --beside",
    "$ kvctl join-token create --for 2h", "kvctl certs shows it", "kvctl status, then kvctl wait"])
def test_a_former_spelling_is_found(text):
    assert former_spellings(text)


def test_no_text_has_a_former_spelling():
    files = [file for pattern in TEXTS for file in REPOSITORY.glob(pattern) if not file.is_symlink()]
    assert len(files) > 1_000
    assert not [f"{file.relative_to(REPOSITORY)}: {line}" for file in files for line in former_spellings(file.read_text())]


@pytest.mark.parametrize("line, verbs", [
    ("why node n", ["why"]), ("cluster why node n", ["why"]), ("data-backup status", ["data-backup.status"]),
    ("backup status --scope data", ["data-backup.status"]), ("certs rotate", []), ("data-backup now", []), ("drain n", [])])
def test_a_runbook_runs_read_only_commands_in_either_spelling(line, verbs):
    """A controller of an earlier release serves its own pages."""
    page = {"code": "RK020", "title": "", "urgency": "no", "verdict": "", "cases": [], "omitted": 0, "names": {},
            "blocks": [{"kind": "command", "text": f"kvctl {line}", "words": line.split()}]}
    with FakeController(runbook=page) as fake:
        run("kvctl", "debug", "runbook", "RK020", *fake.flags)
    assert fake.verbs() == ["runbook", *verbs]
