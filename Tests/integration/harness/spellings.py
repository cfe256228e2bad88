"""The names that kvctl's commands and flags had before release 0.5."""

import re
from collections.abc import Sequence

#: The successor of each former command.
COMMANDS = {
    "apply": "ops apply",
    "audit": "audit list",
    "certs": "certs list",
    "certs authority": "certs ca",
    "config": "config list",
    "data-backup status": "backup status --scope data",
    "data-backup now": "backup now --scope data",
    "data-backup list": "backup points",
    "data-backup verify": "backup verify --scope data",
    "data-backup drill": "backup drill",
    "data-backup keep": "backup keep",
    "data-backup kit": "backup kit --scope data",
    "data-backup key": "backup key",
    "del": "record delete",
    "drain": "node drain",
    "events": "cluster events",
    "export": "table export",
    "get": "record get",
    "group revive": "group unsafe-recover",
    "groups": "group list",
    "health": "cluster health",
    "heat": "load heat",
    "import": "table import",
    "join-token": "join-token create",
    "list": "record list",
    "login": "user login",
    "merge": "shard merge",
    "move": "shard move",
    "nodes": "node list",
    "put": "record put",
    "rebalance": "cluster rebalance",
    "recover": "metadata recover",
    "restore": "metadata restore",
    "restore-table": "table restore",
    "routers": "router list",
    "runbook": "debug runbook",
    "security open": "security disable",
    "shards": "shard list",
    "slow": "load slow",
    "story": "cluster events",
    "top": "load top",
    "transfer": "group transfer-leader",
    "upgrade finish": "upgrade finalize",
    "verify": "table verify",
    "wait": "cluster wait",
    "whatif": "cluster whatif",
    "who": "load who",
    "why": "cluster why",
}
#: By the current command, the successor of each former flag.
FLAGS = {
    "certs rotate": {"--new-seal": "--new-root-secret"},
    "cluster events": {"--words": "--search"},
    "join-token create": {"--for": "--ttl"},
    "table create": {"--if-missing": "--if-not-exists"},
    "table export": {"--deadline": "--ttl"},
    "table import": {"--deadline": "--ttl", "--anew": "--restart", "--note": "--checkpoint"},
    "user password": {"--beside": "--keep-old", "--end-old": "--revoke-old"},
}
#: Former commands that are nouns today, and the verbs that follow them.
_VERBS = {"audit": "list|verify", "certs": "list|ca|rotate|revoke", "config": "list|get|set", "join-token": "create|revoke"}


def former_words(arguments: Sequence[object]) -> list[str]:
    """A command line as releases before 0.5 take it."""
    words = [str(argument) for argument in arguments]
    flags = {new: old for old, new in FLAGS.get(" ".join(words[:2]), {}).items()}
    words = [flags.get(word, word) for word in words]
    # Of two former names, the later one in the table is the older.
    for former, current in reversed(COMMANDS.items()):
        if words[:len(current.split())] == current.split():
            return former.split() + words[len(current.split()):]
    return words


def current_spelling(text: str) -> str:
    """A text with the current names in each of its kvctl commands."""
    def respell(match: re.Match[str]) -> str:
        line = match[1]
        words = re.split(r"[^\w-]", line)
        name = next((name for name in (" ".join(words[:2]), words[0]) if name in COMMANDS), None)
        if name and not (name in _VERBS and re.match(rf"{name} ({_VERBS[name]})\b", line)):
            line = COMMANDS[name] + line.removeprefix(name)
        for old, new in FLAGS.get(" ".join(line.split()[:2]), {}).items():
            line = re.sub(rf" {old}(?![\w-])", f" {new}", line)
        return f"kvctl {line}"

    # These flags have become commands.
    text = re.sub(r"kvctl join-token --(end|revoke)\b", "kvctl join-token revoke", text)
    text = re.sub(r"kvctl import --from\b", "kvctl database import --from", text)
    text = re.sub(r"kvctl restore --data\b", "kvctl backup restore", text)
    return re.sub(r"\bkvctl ([a-z][\w-]*(?:(?!kvctl )[^`\n])*)", respell, text)
