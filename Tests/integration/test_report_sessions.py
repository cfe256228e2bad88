"""What a router reports of its clients, commands and tables: it keeps its grammar whatever words clients chose, has what is
there, and of that only what was asked for.

RANGEKEEPER_SEED (1) draws other sessions.
"""

import fnmatch
import random
import re
import string

import pytest
from conftest import wait_for
from drawn_commands import CommandTable, accepted_limits
from test_client_sessions import SEED, Session, is_error, shortened

#: What parts lines, fields and values in some report.
SEPARATORS = [b" ", b"\n", b"\r\n", b"\t", b"\0", b"\xff", *(bytes([sign]) for sign in string.punctuation.encode())]
#: Behind them nobody is there to ask.
ENDING = ("quit", "client kill")


@pytest.fixture
def session(cluster):
    session = Session(cluster.resp_port)
    yield session
    session.close()


def awkward(source, separators):
    return b"".join(source.choice([b"a", b"id", b"7"]) + separator for separator in source.sample(separators, len(separators) // 3))


def clients(text):
    """The lines of CLIENT LIST or CLIENT INFO, by number of the connection."""
    assert re.fullmatch(rb"(id=\d+( [a-z-]+=[!-~]*)+\n)*", text), text
    lines = [[field.split(b"=", 1) for field in line.split(b" ")] for line in text.splitlines()]
    assert len({tuple(name for name, _ in line) for line in lines}) <= 1, text
    return {line[0][1]: dict(line) for line in lines}


def figures(text):
    """The lines of INFO, by name."""
    lines = [line for line in text.split(b"\r\n") if line and not re.fullmatch(rb"# \w+", line)]
    for line in lines:
        assert re.fullmatch(rb"[^\s:,=]+:([^\n:,=]*|\w+=[^\s:,=]+(,\w+=[^\s:,=]+)*)", line), f"a line of INFO: {line}"
    found = dict(line.split(b":") for line in lines)
    assert len(found) == len(lines), text
    return found


def test_no_word_of_any_command_breaks_a_report(cluster, session):
    source = random.Random(SEED)
    for command in CommandTable(session.ask).commands:
        if command.has_keys and not command.is_subscription or command.name in ENDING:
            continue
        for option in command.options * 3:
            words = command.draw(source, option)
            for place in range(len(command.path), len(words)):
                sent = [*words[:place], awkward(source, SEPARATORS), *words[place + 1:]]
                print(shortened(sent))
                other = Session(cluster.resp_port)
                if command.is_subscription:
                    other.confirmations(sent)
                    clients(session.ask(b"CLIENT", b"LIST"))
                    other.ask(b"RESET")
                else:
                    other.send([sent])
                other.settle()
                number = other.ask(b"CLIENT", b"ID")
                assert list(clients(other.ask(b"CLIENT", b"INFO"))) == [number]
                assert number in clients(session.ask(b"CLIENT", b"LIST"))
                figures(session.ask(b"INFO", b"all"))
                other.close()


def test_info_has_what_is_there(cluster, session):
    source = random.Random(SEED)
    printable = [separator for separator in SEPARATORS if re.fullmatch(rb"[!-~]", separator)]
    names = {awkward(source, printable)[:accepted_limits()["tableNameBytesMax"]] for _ in range(source.randint(10, 30))}
    for name in names:
        assert session.ask(b"KV.CREATE", name) == b"OK"
    others = [Session(cluster.resp_port) for _ in range(source.randrange(10))]
    # Those of other tests may not have been seen to end yet.
    wait_for(lambda: len(clients(session.ask(b"CLIENT", b"LIST"))) == len(others) + 1, what="a line for each connection")
    found = figures(session.ask(b"INFO"))
    assert sum(name.startswith(b"table_") for name in found) == len(names)
    # By the names under which the tools of Redis look for them.
    known = {b"db0": rb"keys=%d,.*" % len(names), b"connected_clients": b"%d" % (len(others) + 1), b"blocked_clients": b"0",
             b"process_id": b"%d" % cluster.pid("router-1"), b"tcp_port": b"%d" % cluster.resp_port}
    known |= dict.fromkeys([b"used_memory", b"total_commands_processed", b"total_connections_received"], rb"[1-9]\d*")
    for name, form in known.items():
        assert re.fullmatch(form, found.get(name, b"")), f"INFO has {found.get(name)} for {name}"
    for other in others:
        other.close()


def test_lists_of_clients_have_what_is_asked_for(cluster, session):
    source = random.Random(SEED)
    others = [Session(cluster.resp_port) for _ in range(6)]
    numbers = [other.ask(b"CLIENT", b"ID") for other in others]
    ours, by_kind = set(numbers), {b"pubsub": set(numbers[:2]), b"normal": set(numbers[2:])}
    for other, command in zip(others, (b"subscribe", b"psubscribe")):
        assert other.confirmations([command, b"news"]) == [[command, b"news", b"1"]]
    everybody = clients(session.ask(b"CLIENT", b"LIST"))
    for _ in range(50):
        some = source.sample(sorted(ours), source.randint(1, 3))
        kind = source.choice([b"normal", b"master", b"replica", b"pubsub"])
        filters = source.sample([
            ([b"ID", *some], set(some)), ([b"TYPE", kind], by_kind.get(kind, set())),
            ([b"ADDR", everybody[some[0]][b"addr"]], {some[0]})], source.randint(1, 2))
        words = [b"CLIENT", b"LIST", *(word for given, _ in filters for word in given)]
        assert clients(session.ask(*words)).keys() & ours == ours.intersection(*(meant for _, meant in filters)), words
    for other in others:
        other.close()


def test_lists_of_commands_have_what_is_asked_for(session):
    source = random.Random(SEED)
    categories = {one[0]: one[6] for command in session.ask(b"COMMAND") for one in [command, *command[-1]]}
    for _ in range(50):
        name, category = source.choice(sorted(categories)), source.choice(session.ask(b"ACL", b"CAT"))
        pattern = source.choice([name[:source.randrange(4)] + b"*", b"*" + name[-2:], b"?" + name[1:]])
        words, meant = source.choice([
            ([], categories), ([b"FILTERBY", b"MODULE", name], []),
            ([b"FILTERBY", b"PATTERN", pattern], fnmatch.filter(categories, pattern)),
            ([b"FILTERBY", b"ACLCAT", category], [one for one in categories if b"@" + category in categories[one]])])
        answer = session.ask(b"COMMAND", b"LIST", *words)
        assert not is_error(answer) and sorted(answer) == sorted(meant), f"COMMAND LIST {shortened(words)} has {shortened(answer)}"
