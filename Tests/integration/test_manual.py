"""The manual: README.md, docs/, Runbooks/ and dashboards/README.md. Whatever its pages name exists: other pages,
commands, flags, settings, metrics, limits. test_runbooks.py runs the commands of Runbooks/."""

import functools
import re

import pytest
from conftest import REPOSITORY, run
from harness.spellings import current_spelling
from harness.versions import LOWEST_FORMAT
from runbooks import check_existence
from test_metrics import documented

# The shared cluster must report the production defaults.
pytestmark = pytest.mark.rules

README = REPOSITORY / "README.md"
#: What the packages install, beside each other. README.md is not among it.
INSTALLED = [REPOSITORY / name for name in ("docs", "Runbooks", "dashboards")]
#: The packages install it beside those.
CHANGELOG = REPOSITORY / "CHANGELOG.md"
CONTRIBUTING = REPOSITORY / "CONTRIBUTING.md"
PAGES = [README, CONTRIBUTING, CHANGELOG,
         *(page for folder in INSTALLED for page in sorted(folder.rglob("*.md")) if not page.is_symlink())]
#: The others are about the code.
FOR_USERS = [page for page in PAGES if page.parent.name != "internals"]
#: These files name the paths of earlier releases.
WITH_RELEASED_PATHS = [REPOSITORY / "debian" / file for file in ("rangekeeper-common.links", "changelog")]
#: Names with a dot that are files, units or credentials.
FILES = re.compile(r"kv|.*\.(cfg|conf|d|ini|json|lock|pem|pl|service|slice|swift|target|yaml|yml)$")
#: By the beginning of their row in docs/reference/limits.md or docs/internals/size-limits.md.
LIMITS = {
    "key; value": "keyBytesMax", "table name": "tableNameBytesMax", "fields or keys per command": "commandFieldsMax",
    "requests and watched keys": "atomicOperationsMax", "`LIMIT` of `KV.LIST`": "listPageMax",
    "tables per cluster": "tablesMax", "initial shards": "initialShardsMax",
    "initial split points": "splitBytesMax", "shards per group": "groupShardsMax",
    "boundary keys per group": "groupStateBytesMax", "node or controller name": "daemonNameBytesMax",
    "node zone or address": "nodeTextBytesMax", "data directories per node": "dataDirectoriesMax",
    "frame between daemons": "frameBytesMax", "metadata transaction": "transactionBytesMax",
    "response to `kvctl`": "responseBytesMax", "command, transaction or script": "programBytesMax",
    "records and pages that it changes": "programWriteBytesMax",
}
#: The others, by their words there or in docs/develop/redis-protocol.md.
LIMITS_IN_WORDS = {
    "valueBytesMax": "| key; value | {} each", "atomicBytesMax": "of each, {} together", "commandBytesMax": ", together {} |",
    "smallHashBytes": "in one record up to {}", "shardCommandBytesMax": "{} shard command",
    "listPageDefault": "records (default: {})",
    "listPageBytesMax": "stops after {}.", "pieceBytesMax": "| map | pieces of {}", "etcdRecordBytesMax": "record in etcd | {}",
}


#: What a newcomer asks, as docs/README.md words it, and words of the answer.
QUESTIONS = {
    "How do I split a hot table": "kvctl ops reverse",
    "How do I replace a dead node": "kvctl replace",
    "How do I slow down or pause a copy?": "`copy.rate`",
    "Which client causes the load?": "`kvctl load who`",
    "Which restore do I need": "kvctl backup restore",
    "How do I try it?": "kvctl playground up",
    "How do I install it?": "apt-get install",
    "how much memory and disk?": "1 GiB",
    "Which ports must be open?": "7400",
    "How do I add a user?": "kvctl user",
    "Which Redis commands work?": "`HSET t k v",
    "Which errors are safe to retry?": "`UNKNOWN`",
    "Is my write safe?": "disks of a majority",
    "How large may a key, a value or a table be?": "1 MiB",
    "How do I import or export data?": "kvctl table export",
    "How do I get yesterday's table back?": "kvctl table restore",
    "What happens when a node, a disk or a controller dies?": "a spare gets",
    "Why was my shard split or moved?": "`split.rate`",
    "May I run two versions?": "work in one cluster",
    "What do I back up": "kvctl backup status --scope data",
    "what is the RPO?": "recovery point objective",
    "How do I enable authentication and mTLS?": "kvctl security accept",
    "How do keys expire?": "`HEXPIRE`",
}


def name(page):
    return str(page.relative_to(REPOSITORY))


@functools.cache
def prose(page):
    return re.sub(r"^```.*?^```$", "", page.read_text(), flags=re.DOTALL | re.MULTILINE)


def links(page):
    """Of those within the manual and the sources: the file and the heading."""
    for link in re.findall(r"\]\(([^)\s]+)\)", prose(page)):
        if not re.match(r"\w+:", link):
            path, _, heading = link.partition("#")
            yield (page.parent / path).resolve() if path else page, heading


@functools.cache
def anchors(page):
    """What GitHub makes of the page's headings."""
    found = []
    for heading in re.findall(r"^#+ (.*)$", prose(page), re.MULTILINE):
        anchor = re.sub(r"[^\w\- ]", "", heading.lower()).replace(" ", "-")
        count = sum(re.fullmatch(rf"{re.escape(anchor)}(-\d+)?", other) is not None for other in found)
        found.append(f"{anchor}-{count}" if count else anchor)
    return found


@pytest.mark.docs
def test_every_link_leads_to_a_page_and_a_heading():
    broken = [f"{name(page)}: {target.name}#{heading}" for page in PAGES for target, heading in links(page)
              if not target.exists() or (heading and heading not in anchors(target))]
    assert not broken


@pytest.mark.docs
def test_every_page_is_found_from_the_readme():
    found, waiting = set(), [README]
    while waiting:
        page = waiting.pop()
        if page not in found:
            found.add(page)
            waiting += [target for target, _ in links(page) if target.suffix == ".md"]
    assert not [name(page) for page in PAGES if page not in found]


@pytest.mark.docs
def test_tables_have_rows_as_wide_as_their_head():
    wrong = []
    for page in PAGES:
        for table in re.findall(r"(?:^\|.*\n)+", prose(page), re.MULTILINE):
            lines = table.splitlines()
            if len(lines) < 3 or len({line.replace(r"\|", "").count("|") for line in lines}) > 1:
                wrong.append(f"{name(page)}: {lines[0]}")
    assert not wrong


def section(page, anchor):
    """The text below that heading, up to the next one; without a heading the whole page."""
    if not anchor:
        return page.read_text()
    return re.split(r"^#+ .*$", prose(page), flags=re.MULTILINE)[anchors(page).index(anchor) + 1]


@pytest.mark.parametrize("question", QUESTIONS)
@pytest.mark.docs
def test_the_second_click_answers(question):
    answers = REPOSITORY / "docs/README.md"
    assert (answers, "") in links(README)
    [row] = [line for line in answers.read_text().splitlines() if question in line]
    places = [link.partition("#") for link in re.findall(r"\]\(([^)\s]+)\)", row)]
    assert any(QUESTIONS[question] in section(answers.parent / path, anchor) for path, _, anchor in places)


@pytest.mark.docs
def test_pages_that_other_files_name_exist():
    files = [file for folder in ("Sources", "scripts", "systemd", "debian", "dashboards", "containers")
             for file in (REPOSITORY / folder).rglob("*") if file.is_file() and file.suffix != ".pyc"]
    missing = {f"{name(file)}: {page}" for file in files
               for page in re.findall(r"\b(?:docs|Runbooks)/[\w/-]+\.md", file.read_text(errors="replace"))
               if not (REPOSITORY / page).exists() and file not in WITH_RELEASED_PATHS}
    assert not missing


def package_links():
    """Maps each path that only the package provides to its target. Both are relative to /usr/share/rangekeeper."""
    text = (REPOSITORY / "debian/rangekeeper-common.links").read_text().replace("usr/share/rangekeeper/", "")
    return {link: target for target, link in (line.split() for line in text.splitlines() if not line.startswith("#"))}


@pytest.mark.docs
def test_the_links_of_the_package_lead_to_pages():
    assert not [link for link, target in package_links().items()
                if (REPOSITORY / link).exists() or not (REPOSITORY / target).is_file()]


def test_the_pages_of_a_release_keep_their_paths(latest_release):
    share = latest_release / "usr/share/rangekeeper"
    paths = [str(page.relative_to(share)) for folder in ("docs", "Runbooks") for page in (share / folder).rglob("*.md")
             if not page.is_symlink()]
    assert len(paths) > 50
    assert not [path for path in paths if not (REPOSITORY / package_links().get(path, path)).is_file()]


@pytest.mark.docs
def test_every_operating_guide_is_linked_into_the_runbooks():
    """Controllers serve that folder, and test_runbooks.py types its commands."""
    guides = sorted((REPOSITORY / "docs/operate").glob("*.md"))
    assert guides and [(REPOSITORY / "Runbooks" / guide.name).resolve() for guide in guides] == guides


@pytest.mark.docs
def test_sources_that_pages_name_exist():
    """By their whole path, or by its end."""
    there = [f"/{name(path)}" for folder in ("Sources", "Tests", "scripts", "dashboards")
             for path in (REPOSITORY / folder).rglob("*")] + ["/Package.swift"]
    named = {(page, path.rstrip("/")) for page in PAGES for path in
             re.findall(r"`((?:Sources|Tests|scripts)/[\w/+.-]+|\w[\w/+-]*\.(?:swift|cpp|py))`", prose(page))}
    assert not [f"{name(page)}: {path}" for page, path in named if not any(one.endswith(f"/{path}") for one in there)]


@pytest.mark.docs
def test_installed_pages_need_no_others():
    outside = [f"{name(page)}: {name(target)}" for page in PAGES if page not in (README, CONTRIBUTING)
               for target, _ in links(page) if not any(map(target.is_relative_to, [CHANGELOG, *INSTALLED]))]
    assert not outside


def in_current_names(page, text):
    """The changelog describes each release in that release's spellings, and names what a release has removed."""
    return current_spelling(text).replace("cluster apply --revert", "cluster apply") if page == CHANGELOG else text


@functools.cache
def help_of(*words):
    """Empty for what is no command."""
    result = run("kvctl", *words, "--help")
    return result.stdout if result.returncode == 0 else ""


@pytest.mark.parametrize("page", [page for page in FOR_USERS if page.parent.name != "Runbooks"], ids=name)
def test_commands_and_flags_exist(page):
    # test_runbooks.py runs the commands of console blocks.
    text = re.sub(r"^```console.*?^```$", "", in_current_names(page, page.read_text()), flags=re.DOTALL | re.MULTILINE)
    for command in re.findall(r"(?:^|`|\$ )kvctl ((?:[a-z][a-z-]* ?)+)", text, re.MULTILINE):
        words = command.split()
        # The longest beginning that is a command; what follows are arguments.
        assert any(help_of(*words[:count]) for count in range(len(words), 0, -1)), f"kvctl {command}"
    for line in re.findall(r"^(?:\$ | {4})?((?:\S*/)?kv(?:ctl|bench) .*)$", text, re.MULTILINE):
        check_existence(line.partition("  #")[0])


def test_flags_in_sentences_exist():
    unknown = []
    for page in FOR_USERS:
        for command, rest in re.findall(r"`kvctl((?: [a-z][a-z-]*)+)([^`]* --[^`]*| --[^`]*)`", in_current_names(page, prose(page))):
            words = command.split()
            text = next(filter(None, (help_of(*words[:count]) for count in range(len(words), 0, -1))), "")
            unknown += [f"{name(page)}: kvctl{command} {flag}" for flag in re.findall(r" (--[a-z-]+)", rest)
                        if not re.search(rf"{flag}(?![a-z-])", text)]
    assert not unknown


def test_settings_exist(cluster):
    known = {setting["name"] for setting in cluster.json("config", "list")["settings"]}
    flags = {flag for program in ("kvnode", "kvrouter", "kvcontrollerd")
             for flag in re.findall(r"^ +--([a-z-]+)", run(program, "--help").stdout, re.MULTILINE)}
    verbs = "".join(path.read_text() for path in (REPOSITORY / "Sources/controller/AdminAPI").rglob("*.swift"))
    known |= set(re.findall(r'Endpoint\(\s*"([a-z.-]+)"', verbs))
    audit = (REPOSITORY / "Sources/controller/ControllerRuntime/Admin/AuditLog.swift").read_text()
    known |= set(re.findall(r'\(verb, arguments\) = \(\s*"([a-z.-]+)"', audit))
    known |= {alias for program in ("kvnode", "kvrouter", "kvcontrollerd")
              for alias in re.findall(r"\[alias: (.*?)\]", run(program, "--help").stdout)}
    aliases = (REPOSITORY / "Sources/daemon/SettingsCore/RuntimeSettingAliases.swift").read_text()
    known |= set(re.findall(r'"([a-z.-]+)": "', aliases))
    unknown = {f"{name(page)}: {setting}" for page in FOR_USERS
               for setting in re.findall(r"`([a-z]+(?:[.-][a-z]+)*\.[a-z-]+)(?: = [^`]*)?`", prose(page))
               if setting not in known and setting.replace(".", "-") not in flags and not FILES.match(setting)}
    # Upgrade steps must name the settings that a release has removed.
    assert len(flags) > 50 and unknown == {"CHANGELOG.md: hashes.convert", "CHANGELOG.md: tables.implicit"}


@pytest.mark.docs
def test_metrics_exist():
    families = {family for table in documented().values() for family in table}
    unknown = {f"{name(page)}: {metric}" for page in FOR_USERS if page.name != "metrics.md"
               for metric in re.findall(r"(?<![:\w])kv(?:node|router|controller)?_[a-z_]+", page.read_text())
               # `kvcontroller_backup_` stands for all that begin so.
               if not any(family.startswith(re.sub("_(bucket|sum|count)$", "", metric)) for family in families)}
    assert not unknown


def test_run_time_settings_are_those_of_the_page(cluster):
    page = section(REPOSITORY / "docs/reference/settings.md", "runtime-settings")
    rows = re.findall(r"^\| `([a-z.-]+)` \| [^|]+ \| `(\S+)` \| \S", page, re.MULTILINE)
    defaults = {setting["name"]: setting["default"] for setting in cluster.json("config", "list")["settings"]}
    assert rows == list(defaults.items())


@pytest.mark.docs
def test_limits_are_those_of_the_sources():
    source = (REPOSITORY / "Sources/base/KVBase/Limits.swift").read_text()
    values = {limit: int(number.replace("_", "")) << int(shift or 0) for limit, number, shift in
              re.findall(r"static let (\w+) = ([\d_]+)(?: << (\d+))?$", source, re.MULTILINE)}
    page = "".join((REPOSITORY / "docs" / path).read_text() for path in ("reference/limits.md", "internals/size-limits.md"))
    assert set(values) == {*LIMITS.values(), *LIMITS_IN_WORDS}

    def written(limit):
        value = values[limit]
        if value % (1 << 20) == 0:
            return f"{value >> 20} MiB"
        return f"{value >> 10} KiB" if "Bytes" in limit and value > 1_024 else f"{value:,}"

    pages = page + (REPOSITORY / "docs/develop/redis-protocol.md").read_text()
    assert not [limit for limit, words in LIMITS_IN_WORDS.items() if words.format(written(limit)) not in pages]
    for row, limit in LIMITS.items():
        shown = written(limit)
        assert re.search(rf"^\| {re.escape(row)}[^|]* \| {shown}\b", page, re.MULTILINE), (row, shown)


def old_format_versions(text):
    """The phrases of `text` that name a format version at which daemons no longer run."""
    phrases = re.finditer(r"\b(?:format[ -]versions?|(?:at|from|cluster) formats?)(?: (?:of|is|from|below|up to|at least))? (\d+)\b",
                          re.sub(r"[\s`*]+", " ", text), re.IGNORECASE)
    return [phrase[0] for phrase in phrases if int(phrase[1]) < LOWEST_FORMAT]


@pytest.mark.docs
def test_only_the_page_on_upgrading_names_old_format_versions():
    assert len(old_format_versions("Format version 6, at format 1, format\nversions below `5`, format version 70")) == 3
    pages = [page for page in FOR_USERS if page not in (CHANGELOG, CONTRIBUTING, REPOSITORY / "docs/operate/upgrade.md")]
    assert not [f"{name(page)}: {phrase}" for page in pages for phrase in old_format_versions(page.read_text())]


@pytest.mark.docs
def test_no_folder_is_named_legacy():
    folders = [path for top in REPOSITORY.glob("[!.]*") for path in (top, *top.rglob("Legacy")) if path.name == "Legacy"]
    assert not [name(folder) for folder in folders if folder.is_dir()]
