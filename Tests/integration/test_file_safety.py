"""An import or export is complete, or says what is missing."""

import json
import subprocess
import time

import pytest
from conftest import BINARIES, run, wait_for
from fake_router import FakeRouter, array
from test_files import create, rows
from test_http_api import secure_cluster
from test_security import Person


def start(cluster, *words):
    return subprocess.Popen([BINARIES / "kvctl", *words, "--dir", cluster.directory], stdin=subprocess.PIPE,
                            stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)


def test_past_expiry_times_delete_nothing(cluster, tmp_path):
    cluster.wait_until_risen()
    create(cluster, "past")
    client = cluster.redis()
    client.hset("past", "a", "live")
    file, now = tmp_path / "past.csv", int(time.time())
    words = ["table", "import", "past", file, "--ttl", "expires"]
    for flags in (["--dry-run"], []):
        file.write_text(f"key,value,expires\na,1,{now + 86_400}\n")
        result = cluster.kvctl(*words, *flags)
        assert result.returncode == 1 and "line 2, column 3" in result.stderr, result
        # More than a batch has expired.
        file.write_text("key,value,expires\n" + f"a,1,{now - 60}000\n" * 600 + f"b,2,{now + 86_400}000\n")
        answer = cluster.json(*words, *flags)
        assert (answer["records"], answer["expired"]) == (1, 600)
    assert client.hgetall("past") == {b"a": b"live", b"b": b"2"}


@pytest.mark.parametrize("command, is_recreated", [
    (["table", "export"], False), pytest.param(["table", "export"], True, marks=pytest.mark.extended),
    pytest.param(["record", "list", "--all"], False, marks=pytest.mark.extended)])
def test_reading_a_table_fails_if_it_is_dropped(cluster, command, is_recreated):
    name = f"dropped-{command[1]}-{is_recreated}"
    create(cluster, name)
    client = cluster.redis()
    for key in "abcd":
        client.hset(name, key, "x" * 600_000)
    with start(cluster, *command, name) as process:
        # The first page does not fit in the pipe, so the second is requested after the drop.
        assert len(process.stdout.read(100)) == 100
        client.execute_command("KV.DROP", name)
        if is_recreated:
            create(cluster, name)
            client.hset(name, "z", "foreign")
        output, errors = process.communicate()
    assert process.returncode == 7 and "incomplete" in errors, errors
    assert output.count("foreign") == 0


def test_an_import_fails_if_the_table_is_dropped(cluster):
    create(cluster, "dropped-import")
    client = cluster.redis()
    with start(cluster, "table", "import", "dropped-import", "-") as process:
        process.stdin.write(rows(600))
        process.stdin.flush()
        wait_for(lambda: client.hlen("dropped-import") == 512, what="the first batch")
        client.execute_command("KV.DROP", "dropped-import")
        wait_for(lambda: b"dropped-import" not in client.execute_command("KV.TABLES"))
        output, errors = process.communicate("last,1\n")
    assert process.returncode == 7 and not output and "incomplete" in errors, errors
    assert not client.exists("dropped-import")


def test_a_dry_run_checks_the_checkpoint(tmp_path):
    file = tmp_path / "many.csv"
    file.write_text(rows(600))
    replies = {b"550": b"-NOPERM not here\r\n", b"MULTI": b"-ERR unknown command\r\n"}
    with FakeRouter(fault=lambda words: replies.get(words[-1])) as router:
        words = ["kvctl", "table", "import", "t", file, *router.flags]
        assert run(*words).returncode == 7
        assert json.loads(run(*words, "--dry-run", "-o", "json").stdout)["records"] == 88
        file.write_text(rows(600).replace("k7,7", "k7,8"))
        assert run(*words, "--dry-run").returncode == 7
        assert len(router.records) == 599


@pytest.mark.extended
def test_a_dry_run_checks_the_write_permission(tmp_path):
    with secure_cluster(tmp_path) as (cluster, _):
        added = cluster.kvctl("user", "add", "anna", "--role", "viewer", "--allow", "theirs=read", "--allow", "hers=read,write",
                              "--password-file", "-", input="open sesame")
        assert added.returncode == 0, added.stderr
        anna = Person(cluster, tmp_path)
        anna.first_login("anna", "open sesame")
        for table, code in [("hers", 0), ("theirs", 7)]:
            create(cluster, table)
            result = anna.kvctl("table", "import", table, "-", "--dry-run", input=rows(1))
            assert result.returncode == code, result.stderr
            assert anna.kvctl("table", "export", table).stdout == "key,value,expires\n"


def test_literal_tsv_with_and_without_a_header(tmp_path):
    file = tmp_path / "quotes.tsv"
    lines = 'a\t"Open, quote\nb\ttwo\nc\tpipe 12"\nd\t"Heroes"\n'
    file.write_text("key\tvalue\n" + lines)
    with FakeRouter() as router:
        words = ["kvctl", "table", "import", "t", file, *router.flags]
        result = run(*words)
        assert result.returncode == 1 and "line 2, column 2" in result.stderr and not router.records, result
        file.write_text(lines)
        assert run(*words, "--no-header", "--key", "name").returncode == 2
        result = run(*words, "--no-header", "--quoting", "none")
        assert result.returncode == 0 and not result.stderr, result
        assert router.records == dict(line.split(b"\t") for line in lines.encode().splitlines())


def test_formulas_are_reported_or_written_as_text(tmp_path):
    records = {b"0042": b"plain", b"f": b"=1+1"}
    file = tmp_path / "sheet.csv"
    with FakeRouter(records) as router:
        plain = run("kvctl", "table", "export", "t", *router.flags)
        assert plain.stdout == "key,value,expires,end_of_export\n0042,plain,,\nf,=1+1,,yes\n" and "--spreadsheet" in plain.stderr
        assert not run("kvctl", "table", "export", "t", file, "--spreadsheet", *router.flags).stderr
        assert file.read_text() == '\ufeff"key","value","expires","end_of_export"\n"\'0042","plain","",\n"f","\'=1+1","",yes\n'
        router.records.clear()
        assert run("kvctl", "table", "import", "t", file, "--spreadsheet", *router.flags).returncode == 0
        assert router.records == records


def test_a_ttl_on_a_later_page_is_exported_also_after_resuming(tmp_path):
    replies = {(b"HPEXPIRETIME", b"b"): array([b":4000000000000\r\n"]), (b"KV.LIST", b"b"): b"+what\r\n"}
    with FakeRouter({b"a": b"", b"b": b"", b"c": b""}, lambda words: replies.get((words[0], words[-1])), page=1) as router:
        words = ["kvctl", "table", "export", "t", tmp_path / "all.csv", *router.flags]
        assert run(*words).returncode == 1
        del replies[b"KV.LIST", b"b"]
        result = run(*words, "--continue")
        assert result.returncode == 0 and not result.stderr, result
    assert (tmp_path / "all.csv").read_text() == "key,value,expires,end_of_export\na,,,\nb,,4000000000000,\nc,,,yes\n"


@pytest.mark.extended
def test_an_empty_table_can_be_exported_and_imported(tmp_path):
    with FakeRouter() as router:
        for name in ("empty.jsonl", "empty.jsonl.gz", "empty.jsonl.zst"):
            for command in ("export", "import"):
                result = run("kvctl", "table", command, "t", tmp_path / name, *router.flags)
                assert result.returncode == 0, result.stderr
