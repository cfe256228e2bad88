"""Settings files as people type, copy and save them, for each daemon: one gives what the clean file gives, or the
error says where the mistake is and which. What the first release ran with goes on, with a warning."""

import re
import subprocess

import pytest
from conftest import BINARIES, run

CLEAN = {
    "kvnode": """\
name = node-1
data = /srv/disk1, /srv/disk2
controllers = m1:7300, m2:7300, [fd00::3]:7300
zone = rack 1
spare = true
cache = 10GB

[listen]
rpc = :7400
admin = 127.0.0.1:7401

[log]
level = debug
checkpoint = 64MiB

[slow]
request = 5s
""",
    "kvrouter": """\
name = router-1
controllers = m1:7300, m2:7300

[listen]
resp = [::1]:6379

[auth]
password = 100%~sure

[request]
deadline = 90s

[clients]
max = 500
""",
    "kvcontrollerd": """\
name = c1
data = /srv/controller
peers = c1=m1:7300, c2=m2:7300, c3=m3:7300
repair = off

[listen]
rpc = :7300

[replicas]
default = 5

[backup]
to = /srv/%i/~backup
keep = 14d
"""}

#: What somebody did, and the whole file.
AS_CLEAN = [
    ("kvnode", "remarks behind values", """\
# The node of the first row.
name = node-1                      # not node-2
data = /srv/disk1, /srv/disk2      ; the big ones
controllers = m1:7300, m2:7300, [fd00::3]:7300 # all three
zone = rack 1 # on the left
spare = true ; for now
cache = 10GB #
[listen] # where
rpc = :7400     # everywhere
admin = 127.0.0.1:7401
; level = info
[log]
level = debug   #level = info
checkpoint = 64MiB
[slow]
request = 5s
"""),
    ("kvnode", "indented", """\
  name = node-1
  data = /srv/disk1, /srv/disk2
  controllers = m1:7300, m2:7300, [fd00::3]:7300
  zone = rack 1
  spare = true
  cache = 10GB
  [listen]
    rpc = :7400
    admin = 127.0.0.1:7401
  [log]
    level = debug
    checkpoint = 64MiB
  [slow]
    request = 5s
"""),
    ("kvnode", "quotes of a keyboard", """\
name = "node-1"
data = "/srv/disk1", '/srv/disk2'
controllers = "m1:7300, m2:7300, [fd00::3]:7300"
zone = "rack 1"   # quoted
spare = 'true'
cache = "10GB"
[listen]
rpc = ":7400"
admin = '127.0.0.1:7401'
[log]
level = "debug"
checkpoint = "64MiB"
[slow]
request = "5s"
"""),
    ("kvnode", "quotes of a word processor", """\
name = “node-1”
data = „/srv/disk1“, ”/srv/disk2”
controllers = «m1:7300», »m2:7300«, ‘[fd00::3]:7300’
zone = ”rack 1”
spare = ‚true‘
cache = „10GB”
[listen]
rpc = “:7400”
admin = ’127.0.0.1:7401’
[log]
level = “debug”
checkpoint = “64MiB”
[slow]
request = “5s”
"""),
    ("kvnode", "letter case", """\
Name = node-1
DATA = /srv/disk1, /srv/disk2
Controllers = m1:7300, m2:7300, [fd00::3]:7300
ZONE = rack 1
Spare = Yes
Cache = 10gb
[LISTEN]
RPC = :7400
Admin = 127.0.0.1:7401
[Log]
Level = DEBUG
CheckPoint = 64mib
[ SLOW ]
Request = 5S
"""),
    ("kvnode", "colons", """\
name: node-1
data: /srv/disk1, /srv/disk2
controllers: m1:7300, m2:7300, [fd00::3]:7300
zone: rack 1
spare: on
cache: 10 GB
[listen]
rpc: :7400
admin: 127.0.0.1:7401
[log]
level: debug
checkpoint: 64 MiB
[slow]
request: 5 s
"""),
    ("kvnode", "tabs and no-break spaces", """\
name\t=\tnode-1\t
data\t=\t/srv/disk1,\u00a0/srv/disk2
controllers\t= m1:7300,\tm2:7300,\u202f[fd00::3]:7300\u00a0
zone =\u00a0rack\u00a01
spare\u00a0=\u00a0true\u200b
cache\t\t= 10\u00a0GB\t# much
\t[listen]
\trpc = :7400
\tadmin = 127.0.0.1:7401
\u00a0[log]
level = debug
checkpoint = 64\u2009MiB
[slow]
request =\t5\u00a0s
"""),
    ("kvnode", "names in full", """\
name = node-1
data = /srv/disk1, /srv/disk2
controllers = m1:7300, m2:7300, [fd00::3]:7300
zone = rack 1
spare = true
cache = 10GB
log.level = debug
[listen]
listen.rpc = :7400
listen.admin = 127.0.0.1:7401
[log]
log.checkpoint = 64MiB
slow.request = 5s
"""),
    ("kvnode", "lists over several lines", """\
name = node-1
data = /srv/disk1,   # first
       /srv/disk2    # second
controllers = m1:7300
controllers = m2:7300,
    [fd00::3]:7300
zone = rack 1
spare = true
cache = 10GB
[listen]
rpc = :7400
admin = 127.0.0.1:7401
[log]
level = debug
checkpoint = 64MiB
[slow]
request = 5s
"""),
    ("kvnode", "lines that go on behind a backslash", """\
name = node-1
data = /srv/disk1, \\
/srv/disk2
controllers = \\
    m1:7300, \\
    m2:7300, \\
    [fd00::3]:7300
zone = rack 1
spare = true
cache = 10GB
[listen]
rpc = :7400
admin = 127.0.0.1:7401
[log]
level = debug
checkpoint = 64MiB
[slow]
request = 5s
"""),
    ("kvnode", "lists without commas", """\
name = node-1
data = /srv/disk1 /srv/disk2
controllers = m1:7300; m2:7300;[fd00::3]:7300;
zone = rack 1
spare = true
cache = 10GB
[listen]
rpc = :7400
admin = 127.0.0.1:7401
[log]
level = debug
checkpoint = 64MiB
[slow]
request = 5s
"""),
    ("kvnode", "lists with commas too many", """\
name = node-1
data = /srv/disk1,, /srv/disk2,
controllers = , m1:7300 ,m2:7300 , [fd00::3]:7300 ,
zone = rack 1
spare = true
cache = 10GB
[listen]
rpc = :7400
admin = 127.0.0.1:7401
[log]
level = debug
checkpoint = 64MiB
[slow]
request = 5s
"""),
    ("kvnode", "TOML", """\
name = "node-1"
data = ["/srv/disk1", "/srv/disk2"]  # one per disk
controllers = [
  "m1:7300",
  "m2:7300",
  "[fd00::3]:7300",
]
zone = "rack 1"
spare = true
cache = "10GB"

[listen]
rpc = ":7400"
admin = "127.0.0.1:7401"

[log]
level = "debug"
checkpoint = "64MiB"

[slow]
request = "5s"
"""),
    ("kvnode", "lists of YAML", """\
name: node-1
data:
  - /srv/disk1
  - /srv/disk2
controllers:
- m1:7300
- "m2:7300"   # second
- "[fd00::3]:7300"
zone: rack 1
spare: true
cache: 10GB
listen.rpc: ":7400"
listen.admin: 127.0.0.1:7401
log.level: debug
log.checkpoint: 64MiB
slow.request: 5s
"""),
    ("kvnode", "sections in parts", """\
name = node-1
data = /srv/disk1, /srv/disk2
controllers = m1:7300, m2:7300, [fd00::3]:7300
zone = rack 1
spare = true
cache = 10GB
[log]
level = debug
[listen]
rpc = :7400
[slow]
request = 5000ms
[listen]
admin = 127.0.0.1:7401
[log]
checkpoint = 65536 KiB"""),
    ("kvrouter", "everything at once", """\
\t; router, first row\t
 NAME : "router-1"   ;was router-9
controllers = [m1:7300, m2:7300]
[Listen]
  RESP = "[::1]:6379"  # this machine
[auth]
  password = "100%~sure"
[request]
  deadline = 90 S
[clients]
  max = 500 #
"""),
    ("kvcontrollerd", "one peer a line", """\
name = c1
data = "/srv/controller"
peers =
    c1=m1:7300    # this one
    c2=m2:7300
    c3=m3:7300
repair = Off
[listen]
rpc = :7300
[replicas]
default = 5
[backup]
to = '/srv/%i/~backup'
keep = 14 d
"""),
    ("kvcontrollerd", "YAML", """\
name: c1
data: /srv/controller
peers:
  - c1=m1:7300
  - c2=m2:7300
  - c3=m3:7300
repair: OFF
listen.rpc: :7300
replicas.default: 5
backup.to: /srv/%i/~backup
backup.keep: 336h
"""),
]

#: How editors save a text.
SAVED = {
    "for Windows": lambda text: text.replace("\n", "\r\n").encode(),
    "for an old Mac": lambda text: text.replace("\n", "\r").encode(),
    "with a mark in front": lambda text: text.encode("utf-8-sig"),
    "with a mark in front, for Windows": lambda text: text.replace("\n", "\r\n").encode("utf-8-sig"),
    "as Unicode by Notepad": lambda text: ("\ufeff" + text.replace("\n", "\r\n")).encode("utf-16-le"),
    "as Unicode big endian": lambda text: ("\ufeff" + text).encode("utf-16-be"),
    "without its last line end": lambda text: text.rstrip().encode(),
    "glued behind another file": lambda text: b"\xef\xbb\xbf# first\n" + text.encode("utf-8-sig"),
}

NODE = "name = node-1\ndata = /srv/disk1\ncontrollers = m1:7300\n"
ROUTER = "name = router-1\ncontrollers = m1:7300\n"
CONTROLLER = "name = c1\ndata = /srv/controller\n"

#: The whole file, and what is said of it: the line, and what is wrong there.
REFUSED = [
    ("kvnode", NODE + "[listen]\nrpc = :7400\nspare = true\n",
     ['6: unknown setting "listen.spare"; "spare" belongs above the first [section]']),
    ("kvnode", NODE + "rpc = :7400\nlevel = debug\n",
     ['4: unknown setting "rpc"; "rpc" belongs under [listen] or [announce]',
      '5: unknown setting "level"; "level" belongs under [log]']),
    ("kvnode", NODE + "listen:\n  rpc: :7400\n",
     ['4: unknown setting "listen"; a section is written [listen]',
      '5: unknown setting "rpc"; "rpc" belongs under [listen] or [announce]']),
    ("kvnode", NODE + "[clients]\nmax = 500\n[auth]\npassword = secret\n",
     ['5: unknown setting "clients.max"; "max" belongs under [hints]', '7: unknown setting "auth.password"']),
    ("kvrouter", ROUTER + "data = /srv/disk1\n[scrub]\nperiod = 7d\n",
     ['3: unknown setting "data"', '5: unknown setting "scrub.period"']),
    ("kvrouter", "[kvrouter]\nname = router-1\n" + ROUTER,
     ['2: unknown setting "kvrouter.name"; "name" belongs above the first [section]',
      '3: unknown setting "kvrouter.name"; "name" belongs above the first [section]',
      '4: unknown setting "kvrouter.controllers"; "controllers" belongs above the first [section]',
      "controllers is required: set it in the file, by KVROUTER_CONTROLLERS or by --controllers"]),
    ("kvrouter", ROUTER + "[limits]\nopen_files = 4096\n",
     ['4: unknown setting "limits.open_files"; did you mean "limits.open-files"?']),
    ("kvnode", NODE + "name = node-2\n", ["4: name is given twice; set it once, on a single line"]),
    ("kvnode", "{\n  \"name\": \"node-1\"\n}\n", ["1: syntax error: expected [section] or key = value"]),
    ("kvrouter", ROUTER + "[log\nlevel = debug\n", ["3: the section header has no closing ]"]),
    ("kvnode", NODE + "cache =\n[listen]\nadmin =   # none\n",
     ['4: cache = "": a value is required', '6: listen.admin = "": a value is required']),
    ("kvnode", "name = node-1\ndata =\ncontrollers =\n",
     ["2: data: a value is required", "3: controllers: a value is required"]),
    ("kvnode", NODE + "cache = 10X\n[log]\ncheckpoint = 1,5GiB\n",
     ["4: cache = \"10X\": 'X' is not a unit of size; use B, kB, MB, GB, TB, KiB, MiB, GiB or TiB",
      '6: log.checkpoint = "1,5GiB": not a size such as 64MiB or 1.5GB']),
    ("kvrouter", ROUTER + "[request]\ndeadline = 5\n[slow]\nrequest = 1M\n[clients]\nmax = 10,000\n",
     ['4: request.deadline = "5": a duration needs a unit, such as 250ms or 10s',
      "6: slow.request = \"1M\": 'M' is not a unit of time; use ns, us, ms, s, m (minutes), h or d",
      '8: clients.max = "10,000": not a whole number']),
    ("kvnode", "name = node-1\ndata = /srv/disk1\ncontrollers = http://m1:7300\ncontrollers = m2:7300/\n",
     [f'{line}: controllers = "{text}": an address must be host:port, without http:// and without /'
      for line, text in ((3, "http://m1:7300"), (4, "m2:7300/"))]),
    ("kvrouter", "controllers = fd00::1:7300\n[listen]\nresp = [::1]\nadmin = 7501\n",
     [('1: controllers = "fd00::1:7300": brackets are required for IPv6 addresses and invalid for others, as in'
       " [::1]:7000"),
      '3: listen.resp = "[::1]": an address must be host:port',
      '4: listen.admin = "7501": an address must be host:port']),
    ("kvrouter", "controllers = m1:7300 and m2:7300\n",
     [('1: controllers = "m1:7300 and,m2:7300": an address must be host:port, without spaces; separate several'
       " with commas")]),
    ("kvnode", NODE.replace("/srv/disk1", '"/srv/disk1'),
     ["2: data: a quoted value must end with its closing quote"]),
    ("kvnode", NODE.replace("/srv/disk1", "~/disk1"),
     ['2: data = "~/disk1": ~ is not expanded here: write the full path']),
    ("kvcontrollerd", CONTROLLER.replace("/srv", "$HOME"),
     ['2: data = "$HOME/controller": $ is not expanded here: write the full path']),
    ("kvcontrollerd", CONTROLLER.replace("/srv/controller", "/srv/disk1, /srv/disk2"),
     ['2: data = "/srv/disk1, /srv/disk2": expected one directory, not a list']),
    ("kvcontrollerd", CONTROLLER + "peers = c1=m1:7300 c2=m2:7300 c3=m3:7300\n",
     ["3: peers must be a list of NAME=HOST:PORT separated by commas, not 'c1=m1:7300 c2=m2:7300 c3=m3:7300'"]),
    ("kvcontrollerd", CONTROLLER + "repair = true\n[replicas]\ndefault = three\n",
     ['3: repair = "true": must be one of off, auto', '5: replicas.default = "three": must be one of 1, 3, 5']),
    ("kvnode", NODE.replace("node-1", "node 1 (new)"),
     ["1: name = \"node 1 (new)\": a name may contain only letters, digits, '-', '_' and '.'"]),
    ("kvnode", NODE + "zone = Z\udcfcrich\n", ["4: byte 0xfc at offset 62 is not valid UTF-8; save the file as UTF-8"]),
    ("kvnode", "# f\udcfcr alle\n" + NODE, ["1: byte 0xfc at offset 3 is not valid UTF-8; save the file as UTF-8"]),
    ("kvrouter", ROUTER + "[auth]\npassword =\n", ['4: auth.password = "(secret)": a secret must not be empty']),
]

#: What the first release ran with: the whole file, a value that it goes on with, and the warning.
GOES_ON = [
    ("kvnode", NODE.replace("m1:7300", "m1:7300 ; m2:7300"), "controllers = m1:7300",
     "3: controllers: the text after the ; is treated as a comment; separate list elements with commas"),
    ("kvnode", NODE + "zone = 's-Hertogenbosch\n", "zone = 's-Hertogenbosch",
     "4: zone: a quoted value must end with its closing quote"),
    ("kvrouter", ROUTER + "[log] level = debug\n", "log.level = info",
     '3: "level = debug" after the section header has no effect: put it on a line of its own'),
]


def check(program, content, directory):
    """The settings that a program reads, and what it says without its name and the file's."""
    file = directory / "settings.ini"
    file.write_bytes(content)
    result = run(program, "--config", file, "--check-config", cwd=directory)
    said = [re.sub(rf"^{program}: (warning: )?({re.escape(str(file))}:)?", "", line)
            for line in result.stderr.splitlines()]
    values = [re.sub(r" +# .*", "", line) for line in result.stdout.splitlines()]
    assert result.returncode == (0 if values else 78), result
    return values, said


def expect_clean(program, content, directory):
    values, said = check(program, CLEAN[program].encode(), directory)
    assert values
    found, warnings = check(program, content, directory)
    assert found == values, warnings
    # Of this machine, as that a directory is not there; the lines differ.
    assert {re.sub(r"^\d+: ", "", one) for one in warnings} <= {re.sub(r"^\d+: ", "", one) for one in said}


@pytest.mark.parametrize("program, title, text", AS_CLEAN, ids=lambda value: value[:40])
def test_as_people_type_it(program, title, text, tmp_path):
    expect_clean(program, text.encode(), tmp_path)


@pytest.mark.parametrize("program", CLEAN)
@pytest.mark.parametrize("way", SAVED)
def test_as_editors_save_it(program, way, tmp_path):
    expect_clean(program, SAVED[way](CLEAN[program]), tmp_path)


@pytest.mark.parametrize("program, text, messages", REFUSED, ids=lambda value: str(value)[:40])
def test_mistakes_are_named(program, text, messages, tmp_path):
    assert check(program, text.encode(errors="surrogateescape"), tmp_path) == ([], messages)


@pytest.mark.parametrize("program, text, value, warning", GOES_ON, ids=lambda value: value[:40])
def test_what_the_first_release_ran_with(program, text, value, warning, tmp_path):
    values, said = check(program, text.encode(), tmp_path)
    assert value in values and warning in said


@pytest.mark.parametrize("path, parsed", [("disk1 /disk2", "disk1"), ("[disk1]", "disk1"), ("disk1 # fast", "disk1")])
def test_a_directory_of_the_first_release_is_not_passed_over(path, parsed, tmp_path):
    (tmp_path / path).mkdir(parents=True)
    values, [said] = check("kvnode", NODE.replace("/srv/disk1", path).encode(), tmp_path)
    assert not values and f'"{parsed}" does not exist, but the directory "{path}" does' in said


def test_a_directory_that_is_named_with_a_tilde_stays(tmp_path):
    (tmp_path / "~/disk1").mkdir(parents=True)
    values, said = check("kvnode", NODE.replace("/srv/disk1", "~/disk1").encode(), tmp_path)
    assert values and '2: data = "~/disk1": ~ is not expanded here: write the full path' in said


@pytest.mark.parametrize("setting", ["hashes.convert", "tables.implicit"])
def test_a_removed_setting_is_named(setting, tmp_path):
    values, said = check("kvrouter", f"{setting} = false\n{ROUTER}".encode(), tmp_path)
    assert not values and setting in said[0]


IN_ETCD = ("--metadata=etcd", "--etcd-endpoints=https://127.0.0.1:9")


@pytest.mark.parametrize("flags, is_secret", [
    (["--backup-to=s3://bucket/?endpoint=http://127.0.0.1:9"], True),
    (["--security-certificate=/c.pem", "--security-authorities=/a.pem"], True),
    ([*IN_ETCD, "--etcd-user=root"], True),
    ([*IN_ETCD, "--etcd-cert=/c.pem"], True),
    (["--security-certificate=/c.pem"], False),
    (["--backup-to=s3://"], False),
])
def test_only_the_check_before_a_reload_does_without_secrets(flags, is_secret, tmp_path):
    def check(**environment):
        return subprocess.run([BINARIES / "kvcontrollerd", "--name=c", f"--data={tmp_path}", "--check-config", *flags],
                              env=environment, capture_output=True, check=False).returncode

    assert check() == 78
    assert check(MAINPID="1") == (0 if is_secret else 78)
