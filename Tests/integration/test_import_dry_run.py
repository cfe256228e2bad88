"""A dry run writes nothing, even where its permission check cannot use a transaction."""

import pytest
from conftest import run
from fake_router import FakeRouter, array, bulk

REPLIES = {
    b"MULTI": b"-ERR unknown command 'MULTI'\r\n", b"TYPE": b"+none\r\n", b"EXISTS": b":0\r\n",
    b"TIME": array([bulk(b"1700000000"), bulk(b"0")]), b"COMMAND": array([]), b"KV.TABLES": array([]),
    b"KV.DESCRIBE": None}


@pytest.mark.parametrize("words, text", [
    (["table", "import", "t", "-"], "key,value\na,1\n"),
    (["keys", "import", "-"], '{"key":"a","type":"string","value":"1"}\n')])
def test_no_write_follows_a_refused_multi(words, text):
    commands = []

    def reply(command):
        commands.append(command[0])
        return REPLIES.get(command[0], b"+OK\r\n")

    with FakeRouter(fault=reply) as router:
        result = run("kvctl", *words, "--dry-run", *router.flags, input=text)
    assert result.returncode == 0, result.stderr
    assert b"MULTI" in commands and not {b"SET", b"KV.PUT"} & set(commands), commands
