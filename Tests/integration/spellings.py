"""The former names of kvctl's commands and flags, as `kvctl help -o json` lists them."""

import functools
import json
import re
import shlex

from conftest import run


@functools.cache
def commands():
    """By name."""
    return {command["name"]: command for command in json.loads(run("kvctl", "help", "-o", "json").stdout)["commands"]}


def command_of(words):
    """The command with the longest name that `words` begin with, or None."""
    return commands().get(" ".join(words[:2])) or commands().get(words[0])


def current_spelling(line):
    """A shell line with the current names of the commands and flags in it."""
    def respell(match):
        command = command_of(re.split(r"[^\w-]", match[1]))
        if command is None:
            return match[0]
        rest = match[1].removeprefix(command["name"])
        for flag in command["flags"]:
            if flag["replacedBy"]:
                rest = re.sub(rf" --{flag['name']}(?![\w-])", f" --{flag['replacedBy']}", rest)
        return f"kvctl {command['replacedBy'] or command['name']}{rest}"

    # These flags have become commands.
    line = re.sub(r"kvctl join-token --(end|revoke) ", "kvctl join-token revoke ", line)
    line = line.replace("kvctl import --from ", "kvctl database import --from ")
    return re.sub(r"\bkvctl ([a-z][\w-]*(?:(?!kvctl )[^`\n])*)", respell, line)


def check_accepted(line):
    """kvctl parses a command's flags before it prints the help."""
    result = run("kvctl", *shlex.split(line)[1:], "--help")
    assert result.returncode == 0, f"{line}: {result.stderr}"
