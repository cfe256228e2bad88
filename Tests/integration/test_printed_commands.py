"""Keys and names stay data: in printed commands, in completions and on the terminal."""

import contextlib
import json
import os
import pty
import random
import re
import shutil
import subprocess
import tty

import pytest
from conftest import BINARIES, run, wait_for

SHELLS = [shell for shell in (["sh"], ["bash", "--norc"], ["zsh", "-f"], ["fish", "--no-config"]) if shutil.which(shell[0])]
SYNTAX = ["$(echo)", "`echo`", "$HOME", "{a,b}", "\\\\", "\\'", "\\x41", "a=~", "--", *"'\"\\;&|<>*?[]()#!~=%^-ax"]
CONTROLS = "\x1b[2J\x1b[31m\x1b]0;title\x07\r\x7f\x9b\u202e"


def paste(cluster, shell, line, directory):
    environment = {"PATH": f"{BINARIES}:/usr/bin:/bin", "HOME": str(directory),
                   "KVCTL_CONTROLLERS": ",".join(one["rpc"] for one in cluster.info["controllers"])}
    result = subprocess.run([*shell, "-c", line], cwd=directory, env=environment, stdin=subprocess.DEVNULL,
                            capture_output=True, text=True, timeout=30, check=False)
    assert result.returncode == 0, result
    return result.stdout


def kvctl(cluster, *words):
    """With `--dir` first, so that `words` may contain `--`."""
    result = run("kvctl", "--dir", cluster.directory, *words)
    assert result.returncode == 0, result
    return result.stdout


def on_terminal(cluster, *words):
    master, slave = pty.openpty()
    tty.setraw(slave)
    shown = b""
    with subprocess.Popen([BINARIES / "kvctl", *words, "--dir", cluster.directory], stdout=slave, stderr=slave, env={}):
        os.close(slave)
        with contextlib.suppress(OSError):
            while chunk := os.read(master, 65536):
                shown += chunk
    os.close(master)
    return shown.decode()


@pytest.mark.parametrize("seed", range(5))
def test_a_pasted_undo_splits_at_the_same_key(cluster, tmp_path, seed):
    source = random.Random(seed)
    table = "-~='t"[seed] + "".join(source.sample(SYNTAX, len(SYNTAX)))
    parts = [word.encode() for word in (*SYNTAX, " --to none", " ", "é")] + [source.randbytes(4) for _ in range(30)]
    key = b"-" * (seed % 2) + b"".join(source.sample(parts, len(parts)))

    def shards():
        return json.loads(kvctl(cluster, "shard", "list", "-o", "json", "--", table))["shards"]
    kvctl(cluster, "table", "create", "--", table)
    kvctl(cluster, "split", "--at", "".join(f"\\x{byte:02X}" for byte in key), "--to", "none", "--wait", "--", table)
    lower, upper = shards()
    for shell in SHELLS:
        line = re.search("to undo: (.*)", kvctl(cluster, "shard", "merge", lower["id"], "--wait"))[1]
        assert len(shards()) == 1
        paste(cluster, shell, line.replace("kvctl split", "kvctl split --wait", 1), tmp_path)
        assert [shard["start"] for shard in shards()] == ["", upper["start"]], (shell, line)


def test_arbitrary_text_survives_a_shell(cluster, tmp_path):
    """Paths, like node names, may contain any character."""
    source = random.Random(1)
    for _ in range(20):
        name = "".join(source.choices([*SYNTAX, *CONTROLS, "\n", "\t", " ", "é", "'\u0301"], k=source.randint(1, 20)))
        path = f"{tmp_path}/{name.replace(',', '')}"  # A playground refuses commas.
        word = run("kvctl", "playground", "status", "--dir", path).stderr.partition("kvctl playground up --dir ")[2]
        assert word.count("\n") == 1, word
        echoed = paste(cluster, ["bash", "--norc"], f"printf '%s\\0' {word[:-1]} | od -An -v -tx1", tmp_path)
        assert bytes.fromhex(echoed) == path.encode() + b"\0"


def test_bash_completes_names_as_single_words(cluster, tmp_path):
    names = ["c$(echo)", "c*", "c'd", "c;e"]
    for name in (*names, "--yes"):
        kvctl(cluster, "table", "create", "--", name)
    (tmp_path / "cat").touch()

    def completed(typed):
        script = run("kvctl", "completion", "bash").stdout + f"""
            COMP_WORDS=(kvctl table drop '{typed}') COMP_CWORD=3; _kvctl
            eval "set -- ${{COMPREPLY[*]}}"; printf '%s\\n' "$@" """
        # Completion gives up on a controller that takes half a second.
        return wait_for(lambda: paste(cluster, ["bash", "--norc"], script, tmp_path).split(), 5, "completions")
    assert sorted(completed("c")) == sorted(names)
    assert completed("c\\$") == ["c$(echo)"]
    assert "--yes" not in completed("")


def test_messages_carry_no_control_characters(cluster):
    refusal = cluster.kvctl("node", "drain", f"n{CONTROLS}\nforged").stderr
    wait_for(lambda: "forged" in kvctl(cluster, "cluster", "why"), what="the refusal in the log")
    for shown in (refusal, kvctl(cluster, "cluster", "why"), on_terminal(cluster, "cluster", "why")):
        assert r"\x1B[2J\x1B[31m" in shown and not re.search("[\x1b\x07\r\x7f\x9b\u202e]", shown), shown
    assert "\nforged" not in kvctl(cluster, "cluster", "why")
    assert "\x1b[32mup\x1b[0m" in on_terminal(cluster, "node", "list")


def test_values_are_filtered_only_on_a_terminal(cluster):
    kvctl(cluster, "table", "create", "values")
    kvctl(cluster, "record", "put", "values", "k", CONTROLS)
    assert cluster.json("record", "get", "values", "k")["value"] == CONTROLS
    for words in (["record", "get", "values", "k"], ["record", "list", "values"]):
        assert CONTROLS.encode() in subprocess.check_output([BINARIES / "kvctl", *words, "--dir", cluster.directory])
        shown = on_terminal(cluster, *words)
        assert r"\x1B[2J" in shown and "\x1b[2J" not in shown, shown
    # An export encodes ASCII controls itself.
    kvctl(cluster, "record", "put", "values", "k", "a\u202eb")
    export = ("table", "export", "values", "--format", "csv")
    assert "a\u202eb" in kvctl(cluster, *export)
    assert r"a\u202eb" in on_terminal(cluster, *export)
