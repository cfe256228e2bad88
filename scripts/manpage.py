#!/usr/bin/env python3
"""manpage.py PROGRAM: writes the manual page of a program, made of what its --help says."""

import re
import subprocess
import sys
from pathlib import Path

UNITS = {"kvnode": "kvnode@.service", "kvrouter": "kvrouter.service",
         "kvcontrollerd": "kvcontrollerd.service"}
FILES = {"kvnode": "NAME.ini", "kvrouter": "router.ini", "kvcontrollerd": "controller.ini"}


def ask(program, *arguments):
    return subprocess.run([program, *arguments], capture_output=True, text=True, check=True).stdout


def roff(text):
    text = text.replace("\\", "\\(rs").replace("-", "\\-").replace("'", "\\(aq").replace("`", "\\`")
    return "\n".join("\\&" + line if line.startswith(".") else line for line in text.splitlines())


def paragraph(text):
    return [".PP", roff(text)]


def entry(term, text):
    return [".TP", f".B {roff(term)}", roff(text)]


def literal(lines):
    return [".PP", ".nf", ".RS", *(roff(line) or ".sp" for line in lines), ".RE", ".fi"]


def head(name, section, version, summary):
    return [f'.TH {name.upper()} {section} "" "rangekeeper {version}" "Rangekeeper"',
            ".SH NAME", f"{name} \\- {roff(summary)}"]


def entries(text: str) -> list[tuple[str, str]]:
    """The terms of a list in two columns, each with its text, which may continue on further lines."""
    found = re.findall(r"^  (\S.*?)(?:  +|\n {4,})(\S.*(?:\n {4,}\S.*)*)", text, re.M)
    return [(term, " ".join(meaning.split())) for term, meaning in found]


def daemon(program, name):
    text = ask(program, "--help")
    first, _, rest = text.partition("\n\n")
    summary = first.partition(": ")[2].rstrip(".")
    usage, _, settings = rest.partition("Settings:\n\n" if "Settings:\n\n" in rest else "Settings:\n")
    page = head(name, 8, ask(program, "--version").split()[1], summary)
    page += [".SH SYNOPSIS", f".B {name}", "[\\fB\\-\\-config\\fR \\fIPATH\\fR] "
             "[\\fB\\-\\-SETTING\\fR \\fIVALUE\\fR ...]"]
    page += [".SH DESCRIPTION", roff(first.partition(": ")[2])]
    page += paragraph(f"It is run by systemd as {UNITS[name]}, with the settings of "
                      f"/etc/rangekeeper/{FILES[name]}.")
    page += paragraph(" ".join(rest[rest.index("A setting"):rest.index("Settings:")].split()))
    page += [".SH OPTIONS"]
    for flag, meaning in re.findall(r"^  (--\S+(?: [A-Z]+)?) +(\S.*)$", usage, re.M):
        page += entry(flag, meaning)
    page += [".SH SETTINGS"]
    for flag, meaning in entries(settings):
        page += entry(flag, meaning)
    page += [".SH SIGNALS",
             *entry("SIGTERM, SIGINT", "Shut down gracefully. A second signal ends the process immediately."),
             *entry("SIGHUP", "Reload the settings. Those marked [reload] take effect; invalid "
                    "settings change nothing.")]
    page += [".SH EXIT STATUS",
             *entry("0", "Clean shutdown."), *entry("1", "Failed."),
             *entry("2", "The command line was not understood."),
             *entry("65", "A disk failed, or what is on it is damaged."),
             *entry("78", "A setting is wrong or missing.")]
    return page + [".SH SEE ALSO", ".BR kvctl (1),", ".BR systemctl (1)",
                   *paragraph("/usr/share/rangekeeper/docs/reference/systemd.md")]


def tool(program, name):
    text = ask(program, "help", "--all")
    first, _, rest = text.partition("\n")
    page = head(name, 1, ask(program, "version").split()[1], first.partition(" - ")[2])
    page += [".SH SYNOPSIS", f".B {name}", "\\fICOMMAND\\fR [\\fIARGUMENTS\\fR] [\\fIFLAGS\\fR]",
             ".SH COMMANDS"]
    sections = rest.split("\n\n")
    commands = next(part for part in sections if part.startswith("  "))
    for synopsis, summary in entries(commands):
        page += entry(synopsis, summary)
    for part in sections[sections.index(commands) + 1:]:
        title, *lines = part.strip().splitlines()
        if title == "Global flags:":
            page += [".SH FLAGS"]
            for flag, meaning in entries(part):
                page += entry(flag, meaning)
        elif title == "Examples:":
            page += [".SH EXAMPLES", *literal(line.strip() for line in lines)]
        else:
            page += [".SH DESCRIPTION", *(roff(line) + "\n.br" for line in [title, *lines])]
    for synopsis, _ in entries(commands):
        words = []
        for word in synopsis.split():
            if not re.fullmatch(r"[a-z-]+", word):
                break
            words.append(word)
        page += [f".SS {name} {' '.join(words)}",
                 *literal(ask(program, *words, "--help").partition("usage: ")[2].partition(
                     "\n\nGlobal flags:")[0].splitlines())]
    return page + [".SH SEE ALSO", ".BR kvnode (8),", ".BR kvrouter (8),", ".BR kvcontrollerd (8)"]


def bench(program, name):
    first, _, rest = ask(program, "--help").partition("\n\n")
    usage, flags, *notes, examples = rest.strip().split("\n\n")
    page = head(name, 1, ask(program, "--version").split()[1], first.partition(" - ")[2])
    page += [".SH SYNOPSIS", *literal(line[7:] for line in usage.splitlines()), ".SH OPTIONS"]
    for flag, meaning in re.findall(r"^  (\S.*?)  +(\S.*(?:\n {10,}\S.*)*)", flags, re.M):
        page += entry(flag, " ".join(meaning.split()))
    page += [".SH NOTES"]
    for note in notes:
        page += paragraph(" ".join(note.split()))
    return page + [".SH EXAMPLES", *literal(line.strip() for line in examples.splitlines()[1:]),
                   ".SH SEE ALSO", ".BR kvctl (1)"]


def main():
    program = sys.argv[1]
    name = Path(program).name
    page = {"kvctl": tool, "kvbench": bench}.get(name, daemon)(program, name)
    print("\n".join(page))


main()
