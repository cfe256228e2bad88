"""`kvctl table export` and `kvctl table import`: what a table has, to a file and back."""

import gzip
import json
import signal
import subprocess

import pytest
from conftest import BINARIES, run, wait_for
from fake_router import HANG_UP, FakeRouter

RECORDS = {
    b"plain": b"text", b"0042": b"3.50", b'comma, "quote"': b"two\r\nlines\n", "Zoë".encode(): "😀".encode(),
    b"\x00\xff": bytes(range(256)), b"": b"", b" ": b" ", b"data:;base64,": b"data:;base64,AAE=",
    b"sep=;": b"\x00", b"long": b"x" * (1 << 20), b"long bytes": b"\xff" * (1 << 20),
}


def create(cluster, name, *flags):
    result = cluster.kvctl("table", "create", name, *flags)
    assert result.returncode == 0, result.stderr


def rows(count):
    return "key,value\n" + "".join(f"k{number},{number}\n" for number in range(count))


@pytest.mark.parametrize("file", ["all.csv", "all.tsv.gz", "all.jsonl.zst"])
def test_an_export_read_back_gives_the_same_records(cluster, tmp_path, file):
    cluster.wait_until_risen()
    source, target = f"from-{file}", f"to-{file}"
    create(cluster, source, "--partition", "hash")
    create(cluster, target)
    client = cluster.redis()
    client.hset(source, mapping=RECORDS)
    client.hincrby(source, "counter", 41)
    exported = cluster.kvctl("table", "export", source, tmp_path / file)
    assert exported.returncode == 0, exported.stderr
    assert exported.stdout.startswith(f"{len(RECORDS) + 1} records, ")
    assert [path.name for path in tmp_path.iterdir()] == [file]
    # Records that are there are written over, others stay.
    client.hset(target, mapping={"plain": "old", "other": "stays"})
    imported = cluster.kvctl("table", "import", target, tmp_path / file)
    assert imported.returncode == 0, imported.stderr
    assert imported.stdout == f"{len(RECORDS) + 1} records written\n"
    assert client.hgetall(target) == RECORDS | {b"counter": b"41", b"other": b"stays"}
    assert [path.name for path in tmp_path.iterdir()] == [file]


def test_deadlines_go_with_the_records_that_have_one(cluster, tmp_path):
    cluster.wait_until_risen()
    create(cluster, "expiring")
    create(cluster, "expiring-too")
    client = cluster.redis()
    client.hset("expiring", mapping={"a": 1, "b": 2})
    moment = 4_000_000_000_123
    client.execute_command("HPEXPIREAT", "expiring", moment, "FIELDS", 1, "a")
    plain = cluster.kvctl("table", "export", "expiring", "--ignore-ttl")
    assert plain.stdout == "key,value,end_of_export\na,1,\nb,2,yes\n" and not plain.stderr
    whole = cluster.kvctl("table", "export", "expiring", "--ttl", "until")
    assert whole.stdout == f"key,value,until,end_of_export\na,1,{moment},\nb,2,,yes\n" and not whole.stderr
    result = cluster.kvctl("table", "import", "expiring-too", "-", "--ttl", "until", input=whole.stdout)
    assert result.returncode == 0, result.stderr
    assert client.execute_command("HPEXPIRETIME", "expiring-too", "FIELDS", 2, "a", "b") == [moment, -1]


def test_nothing_is_written_of_a_file_with_a_fault(cluster, tmp_path):
    create(cluster, "faultless")
    file = tmp_path / "prices.csv"
    file.write_text(rows(3_000) + "last,1,2\n")
    result = cluster.kvctl("table", "import", "faultless", file)
    assert result.returncode == 1 and not result.stdout
    assert f"{file}, line 3002, column 3: the row has 3 fields" in result.stderr
    assert cluster.redis().hlen("faultless") == 0


def test_a_dry_run_says_what_would_be_written(cluster, tmp_path):
    create(cluster, "dry")
    file = tmp_path / "prices.csv"
    file.write_bytes("Prices;2024\nKey;Value\na;1\nb;2\na;3\n;\n".encode("utf-16"))
    result = cluster.kvctl("table", "import", "dry", file, "--dry-run")
    assert result.returncode == 0, result.stderr
    assert result.stdout == "would write 3 of 3 records with 6 B in all\na\t1\nb\t2\na\t3\n"
    assert "rows skipped above the header: 1" in result.stderr
    assert "empty rows skipped: 1" in result.stderr
    assert "overwrite earlier records: 1, first in line 5" in result.stderr
    answer = cluster.json("table", "import", "dry", file, "--dry-run")
    assert answer["records"] == 3 and answer["first"] == ["a", "b", "a"] and len(answer["notes"]) == 3
    assert cluster.redis().hlen("dry") == 0


def test_what_is_no_table_is_not_exported(cluster, tmp_path):
    cluster.wait_until_risen()
    client = cluster.redis()
    client.set("files:string", 1)
    client.hset("files:hash", "a", 1)
    for name, message in [("files:string", "is a string, not a table"), ("files:hash", "is a hash, not a table"),
                          ("misspelt", "there is no table 'misspelt'")]:
        result = cluster.kvctl("table", "export", name, tmp_path / "none.csv")
        assert result.returncode == 7 and message in result.stderr, result.stderr
        assert cluster.kvctl("table", "import", name, "-", input="key,value\na,1\n").returncode == 7
    assert not list(tmp_path.iterdir())


def test_an_import_that_broke_off_goes_on_where_it_was(cluster, tmp_path):
    create(cluster, "resumed")
    client = cluster.redis()
    note = tmp_path / "note"
    words = ["table", "import", "resumed", "-", "--checkpoint", str(note), "--dir", str(cluster.directory)]
    process = subprocess.Popen([BINARIES / "kvctl", *words], stdin=subprocess.PIPE, stdout=subprocess.PIPE,
                               stderr=subprocess.PIPE, text=True)
    process.stdin.write(rows(1_100))
    process.stdin.flush()
    # 512 at a time, and the rest waits for more.
    wait_for(lambda: client.hlen("resumed") == 1_024, what="two batches")
    process.send_signal(signal.SIGINT)
    _, errors = process.communicate()
    assert process.returncode == 130, errors
    assert "1,024 records are written, up to the one in line 1025; run the same command to resume" in errors
    client.hset("resumed", "k0", "changed since")

    other = cluster.kvctl(*words[:-2], input=rows(1_100).replace("k7,7", "k7,8"))
    assert other.returncode == 7 and "--restart" in other.stderr
    result = cluster.kvctl(*words[:-2], input=rows(1_500))
    assert result.returncode == 0, result.stderr
    assert "has written 1,024 records" in result.stderr and result.stdout == "476 records written\n"
    assert client.hlen("resumed") == 1_500 and client.hget("resumed", "k0") == b"changed since"
    assert not note.exists()


def test_what_passes_by_itself_is_written_again_in_order(tmp_path):
    """A command that is not carried out, and later a connection that ends: the last record of a key stays."""
    file = tmp_path / "many.jsonl"
    file.write_text("".join(json.dumps({"key": f"k{number % 7}", "value": number}) + "\n"
                            for number in range(1_200)))
    faults = {b"505": b"-UNAVAILABLE the shard moves\r\n", b"506": b"-UNKNOWN no answer\r\n", b"900": HANG_UP}
    with FakeRouter(fault=lambda words: faults.pop(words[-1], None)) as router:
        result = run("kvctl", "table", "import", "t", file, "--request-timeout", "1s", *router.flags)
        assert result.returncode == 0, result.stderr
        assert not faults and result.stdout == "1,200 records written\n"
        assert router.records == {b"k%d" % (number % 7): b"%d" % number for number in range(1_193, 1_200)}


def test_a_refusal_names_the_line_and_the_same_command_goes_on(tmp_path):
    file = tmp_path / "many.csv"
    file.write_text(rows(600))
    refused = [b"550"]
    with FakeRouter(fault=lambda words: b"-NOPERM not here\r\n" if words[-1:] == refused else None) as router:
        result = run("kvctl", "table", "import", "t", file, *router.flags)
        assert result.returncode == 7 and not result.stdout
        assert "line 552: NOPERM not here\n512 records are written, up to the one in line 513" in result.stderr
        refused.clear()
        result = run("kvctl", "table", "import", "t", file, *router.flags)
        assert result.returncode == 0 and result.stdout == "88 records written\n", result.stderr
        assert len(router.records) == 600
    assert [path.name for path in tmp_path.iterdir()] == ["many.csv"]


@pytest.mark.parametrize("suffix", ["", ".gz"])
def test_an_export_that_broke_off_can_be_continued(tmp_path, suffix):
    records = {b"k%03d" % number: b"%d" % number for number in range(95)}
    file = tmp_path / f"all.csv{suffix}"
    faults = [b"+what\r\n"]

    def fault(words):
        """To the page behind the fourth."""
        return faults.pop() if words[0] == b"KV.LIST" and b"k039" in words and faults else None

    with FakeRouter(records, fault, page=10) as router:
        broken = run("kvctl", "table", "export", "t", file, *router.flags)
        assert broken.returncode == 1 and not file.exists(), broken.stderr
        assert "40 records are written; use --continue to resume" in broken.stderr
        # What this one says about the file is not what the other one said.
        assert run("kvctl", "table", "export", "t", file, "--continue", "--from", "a", *router.flags).returncode == 7
        result = run("kvctl", "table", "export", "t", file, "--continue", *router.flags)
    assert result.returncode == 0, result.stderr
    assert result.stdout.startswith("95 records, ")
    content = gzip.decompress(file.read_bytes()) if suffix else file.read_bytes()
    assert content == b"key,value,expires,end_of_export" + b"".join(b"\n%s,%s,," % record for record in records.items()) + b"yes\n"
    assert [path.name for path in tmp_path.iterdir()] == [file.name]


def test_a_file_is_replaced_when_the_new_one_is_whole(tmp_path):
    file = tmp_path / "all.csv"
    file.write_text("mine")
    file.chmod(0o644)
    with FakeRouter({b"a": b"\xff"}) as router:
        assert run("kvctl", "table", "export", "t", file, *router.flags).returncode == 7
        words = ["table", "export", "t", file, "--replace", *router.flags]
        result = run("kvctl", *words, "--value-as", "text")
        assert result.returncode == 7 and "'a' cannot be written as text" in result.stderr
        assert file.read_text() == "mine" and [path.name for path in tmp_path.iterdir()] == ["all.csv"]
        assert run("kvctl", *words).returncode == 0
    assert file.read_text() == 'key,value,expires,end_of_export\na,"data:;base64,/w==",,yes\n'
    assert file.stat().st_mode & 0o777 == 0o600
