// The command lines of the built programs, as far as they need no cluster. What does need one is
// tested by Tests/integration.

import Foundation
import Testing

@Suite struct CommandLineTests {
    static let daemons = ["kvnode", "kvrouter", "kvcontrollerd"]

    @Test(arguments: daemons + ["kvctl", "kvbench"])
    func helpGoesToStandardOutput(program: String) throws {
        let run = try CommandRun(program, ["--help"])
        #expect(run.exitCode == 0)
        #expect(run.output.contains(program))
        #expect(run.errors.isEmpty)
    }

    @Test(arguments: daemons + ["kvctl", "kvbench"])
    func unknownFlagIsAUsageError(program: String) throws {
        let run = try CommandRun(program, ["--no-such-flag"])
        #expect(run.exitCode == 2)
        #expect(run.output.isEmpty)
        #expect(run.errors.contains("--no-such-flag"))
    }

    /// `command | exit code | part of standard error`
    static let refused: [(words: [String], code: Int32, message: String)] = [
        ([], 2, "usage: kvctl"),
        (["tabel"], 2, "did you mean table?"),
        (["table", "crate"], 2, "did you mean create?"),
        (["table"], 2, "kvctl table VERB"),
        (["help", "tabel"], 2, "did you mean table?"),
        (["table", "--dir", "/nonexistent"], 2, "kvctl table VERB"),
        (["--dir", "/nonexistent"], 2, "no command given"),
        (["--dir", "/nonexistent", "status"], 7, "there is no playground in /nonexistent"),
        (["ops", "--dir=/nonexistent", "list"], 7, "there is no playground in /nonexistent"),
        (["-o", "json", "ops", "--no-color", "show"], 2, "ID is missing"),
        (["status"], 2, "KVCTL_CONTROLLERS"),
        (["status", "--controllers", "127.0.0.1:1"], 3, "cannot connect to 127.0.0.1:1"),
        (["status", "--controllers", "nowhere"], 2, "'nowhere' is not HOST:PORT"),
        (["status", "--dir", "/nonexistent"], 7, "there is no playground in /nonexistent"),
        (["status", "--otput", "json"], 2, "did you mean --output?"),
        (["status", "-o", "yaml"], 2, "--output must be one of table, json"),
        (["status", "--request-timeout", "soon"], 2, "--request-timeout takes a time"),
        (
            ["status", "--request-timeout", "9999999d", "--controllers", "127.0.0.1:1"], 3,
            "cannot connect to 127.0.0.1:1"
        ),
        (
            ["status", "extra", "--controllers", "127.0.0.1:1"], 2,
            "unexpected argument 'extra'"
        ),
        (["get", "stocks"], 2, "KEY is missing"),
        (["put", "t", "k", "v", "--if", "x", "--controllers", "127.0.0.1:1"], 2, "--if takes"),
        (["export"], 2, "TABLE is missing"),
        (["export", "t", "--format", "xml"], 2, "--format must be one of csv, tsv, jsonl"),
        (["export", "t", "--continue"], 2, "--continue requires an output file"),
        (["export", "t", "/proc/self/exe"], 7, "exists: --replace"),
        (["import", "t"], 2, "FILE|- is missing"),
        (["import", "t", "/nonexistent/x.csv"], 1, "cannot read /nonexistent/x.csv: No such file"),
        (["import", "t", "-", "--separator", "ab"], 2, "--separator takes one character"),
        (["import", "t", "-", "--key", "a", "--value", "a"], 2, "name different columns"),
        (["import", "t", "-", "--controllers", "127.0.0.1:1"], 3, "cannot connect to 127.0.0.1:1"),
        (["table", "create", "t", "--vranges", "8"], 2, "--vranges is for --partition hash"),
        (["table", "create", "t", "--partition", "hash", "--vranges", "1"], 2, "from 2 to 4096"),
        (
            ["table", "create", "t", "--partition", "hash", "--split", "k"], 2,
            "--split is for range tables"
        ),
        (["split"], 2, "TABLE is missing"),
        (["split", "t", "--at", "a\\xZZ"], 2, "a backslash must be followed by xNN"),
        (["split", "t", "--at", "a\\"], 2, "a backslash must be followed by xNN"),
        (["split", "t", "--shard", "first"], 2, "--shard must be a number, not 'first'"),
        (["split", "t", "--to", "any"], 2, "a group ID or new or none, not 'any'"),
        (["split", "t", "--to", "0"], 2, "--to must be a group ID"),
        (["split", "t", "--wait", "--no-wait"], 2, "mutually exclusive"),
        (["split", "t", "--dry-run", "--wait"], 2, "--dry-run and --wait are mutually exclusive"),
        (["split", "t", "--at"], 2, "--at needs a value"),
        (["move", "stocks"], 2, "SHARD must be a number, not 'stocks'"),
        (["move", "3", "--to", "none"], 2, "a group ID or new, not 'none'"),
        (["merge", "-1"], 2, "SHARD must be a number, not '-1'"),
        (["merge", "3", "4"], 2, "unexpected argument '4'"),
        (["apply"], 2, "PLAN|-|ID is missing"),
        (["apply", "/nonexistent/plan.json"], 1, "cannot read /nonexistent/plan.json"),
        (["apply", "-"], 2, "standard input holds no plan"),
        (["apply", "-", "--dry-run"], 2, "applies to a proposal ID"),
        (["ops", "pause"], 2, "ID is missing"),
        (["ops", "reverse", "x"], 2, "ID must be a number, not 'x'"),
        (["ops", "puase", "1"], 2, "did you mean pause?"),
        (["why", "shard"], 2, "why shard ID"),
        (["story", "tables", "t"], 2, "expected story table NAME"),
        (["story", "--since", "tomorrow"], 2, "a time that has been"),
        (["story", "--since", "2026-02-30"], 2, "a time that has been"),
        (["story", "--since", "25:00"], 2, "a time that has been"),
        (["story", "--since", "2999-01-01"], 2, "a time that has been"),
        (
            ["story", "--since", "yesterday 18:30", "--controllers", "127.0.0.1:1"], 3,
            "cannot connect"
        ),
        (
            ["story", "--since", "2024-02-29 23:59:59", "--controllers", "127.0.0.1:1"], 3,
            "cannot connect"
        ),
        (["whatif"], 2, "no scenario given"),
        (["whatif", "--load", "twice"], 2, "--load takes TIMES or TABLE=TIMES"),
        (["whatif", "--data", "=2x"], 2, "--data takes TIMES or TABLE=TIMES"),
        (["whatif", "--load", "2x", "--load", "+30%"], 2, "given twice for the same tables"),
        (["whatif", "--add", "2", "--for", "1h"], 2, "--for requires --lose"),
        (["whatif", "--add", "0"], 2, "--add takes a number from 1"),
        (["whatif", "--set", "repair"], 2, "--set takes NAME=VALUE"),
        (["whatif", "--lose", "node-1", "--until", "yesterday"], 2, "a time that is to come"),
        (["whatif", "--until", "2999-01-01"], 2, "at most five years ahead"),
        (["whatif", "--compare", "/nonexistent/x.json"], 1, "cannot read /nonexistent/x.json"),
        (["whatif", "--compare", "-"], 2, "standard input holds no forecast"),
        (["whatif", "--compare", "f.json", "--add", "2"], 2, "--add asks another one"),
        (
            [
                "whatif", "--load", "orders=-20%", "--until", "march", "--controllers",
                "127.0.0.1:1",
            ], 3, "cannot connect"
        ),
        (["audit", "--since", "2h", "--controllers", "127.0.0.1:1"], 3, "cannot connect"),
        (
            ["why", "--since", "2024-03-01T12:00:00Z", "--controllers", "127.0.0.1:1"], 3,
            "cannot connect"
        ),
        (
            ["heat", "--by", "colour"], 2,
            "--by must be one of requests, reads, writes, bytes, time, slow"
        ),
        (["heat", "orders", "--since", "tomorrow"], 2, "a time that has been"),
        (["config", "lst"], 2, "did you mean list?"),
        (["config", "set", "repair"], 2, "VALUE is missing"),
        (["top", "--limit", "0"], 2, "--limit takes a number from 1"),
        (["node", "weight", "node-1", "-5"], 2, "WEIGHT must be a number from 0 to 100, not '-5'"),
        (["node", "weight", "node-1", "256"], 2, "WEIGHT must be a number from 0 to 100"),
        (["node", "maintenance", "node-1"], 2, "specify either --for TIME or --end"),
        (["node", "maintenance", "node-1", "--for", "1h", "--end"], 2, "specify either"),
        (["node", "maintenance", "node-1", "--for", "long"], 2, "--for takes a time"),
        (["node", "remove", "node-1"], 7, "this needs --yes"),
        (["drain", "node-1", "--end", "--dry-run"], 2, "--end has no plan"),
        (["playground", "up"], 2, "--dir DIR is missing"),
        (["playground", "up", "--dir", "/nonexistent/x", "--replicas", "2"], 2, "1, 3 or 5"),
        (
            ["playground", "up", "--dir", "/nonexistent/x", "--nodes", "2"], 2,
            "3 replicas need 3 nodes that are not spares"
        ),
        (["playground", "start", "node-1", "--dir", "/nonexistent"], 7, "there is no playground"),
        (["completion", "tcsh"], 2, "bash, zsh or fish"),
    ]

    @Test(arguments: refused)
    func refusalsSayWhy(words: [String], code: Int32, message: String) throws {
        let run = try CommandRun("kvctl", words)
        #expect(run.exitCode == code)
        #expect(run.errors.contains(message), "\(run.errors)")
        #expect(run.output.isEmpty)
    }

    /// What cannot be read is no empty input: nothing is done with it.
    @Test(arguments: [["put", "t", "k", "-"], ["apply", "-"]])
    func inputThatCannotBeReadIsAnError(words: [String]) throws {
        let directory = FileHandle(fileDescriptor: open("/", O_RDONLY), closeOnDealloc: true)
        let run = try CommandRun(
            "kvctl", words + ["--controllers", "127.0.0.1:1"], input: directory)
        #expect(run.exitCode == 1)
        #expect(run.errors.contains("cannot read standard input: Is a directory"), "\(run.errors)")
    }

    /// Lost output is no success, whatever the command.
    @Test(arguments: [
        ["--help"], ["version"], ["version", "-o", "json"], ["split", "--help"],
        ["completion", "bash"],
        ["__complete", "ta"], ["backup", "list", "--from", "/"],
    ])
    func outputThatCannotBeWrittenIsAnError(words: [String]) throws {
        let full = try #require(FileHandle(forWritingAtPath: "/dev/full"))
        let run = try CommandRun("kvctl", words, output: full)
        #expect(run.exitCode == 1)
        #expect(run.errors.contains("cannot write: No space left on device"), "\(run.errors)")
    }

    /// A reader that has seen enough is none: `kvctl shards | head`.
    @Test func aReaderThatGoesAwayIsNoError() throws {
        let pipe = Pipe()
        try pipe.fileHandleForReading.close()
        let run = try CommandRun("kvctl", ["--help"], output: pipe.fileHandleForWriting)
        #expect(run.exitCode == 0 && run.errors.isEmpty)
    }

    @Test(arguments: [
        (["help"], "usage: kvctl COMMAND"), (["help", "table"], "usage: kvctl table VERB"),
        (["help", "table", "create"], "usage: kvctl table create NAME"),
        (["table", "--help"], "usage: kvctl table VERB"), (["help", "help"], "usage: kvctl help"),
    ])
    func helpIsAboutWhatIsAskedFor(words: [String], text: String) throws {
        let run = try CommandRun("kvctl", words)
        #expect(run.exitCode == 0 && run.errors.isEmpty)
        #expect(run.output.contains(text), "\(run.output)")
    }

    @Test func downOfNothingIsFine() throws {
        let run = try CommandRun("kvctl", ["playground", "down", "--dir", "/nonexistent"])
        #expect(run.exitCode == 0)
        #expect(run.errors.contains("nothing to stop"))
    }

    @Test(arguments: ["bash", "zsh", "fish"])
    func completionScripts(shell: String) throws {
        let run = try CommandRun("kvctl", ["completion", shell])
        #expect(run.exitCode == 0)
        #expect(run.output.contains("kvctl __complete"))
    }

    /// `words | what may stand in place of the last`
    static let completions: [(words: [String], candidates: [String])] = [
        (["ta"], ["table"]),
        (["table", ""], ["create", "list", "describe", "drop"]),
        (["table", "create", "--par"], ["--partition"]),
        (["config", ""], ["list", "get", "set"]),
        (["ops", "p"], ["pause"]),
        (["node", "d"], ["describe", "drain", "decommission"]),
        (["export", "t", "--tt"], ["--ttl"]),
        (["split", "t", "--sh"], ["--shard"]),
        (["table", "create", "t", "--engine", "l"], ["lsm"]),
        (["completion", ""], ["bash", "zsh", "fish"]),
        (["playground", "start", "--dir", "/nonexistent", ""], []),
    ]

    @Test(arguments: completions)
    func completion(words: [String], candidates: [String]) throws {
        let run = try CommandRun("kvctl", ["__complete"] + words)
        #expect(run.output.split(separator: "\n").map(String.init) == candidates)
    }

    @Test(arguments: [
        (["--workload", "eat"], "--workload is one of put, get, mixed, load, list"),
        (["--records", "1000", "--key-bytes", "2"], "keys of 3 bytes"),
        (["--duration", "never"], "--duration takes a time"),
        (["--port"], "--port needs a value"),
        (["--hot", "0.1"], "--hot takes PART:SHARE"),
        (["--hot", "0:0.9"], "--hot takes PART:SHARE"),
        (["--hot", "0.1:0.9", "--keys", "zipf"], "cannot be combined with --keys"),
        (["--single-hot-key", "--workload", "load"], "or the load workload"),
        (["--reads", "2"], "--reads takes a fraction from 0 to 1"),
        (["--value-bytes", "16,"], "--value-bytes takes a number from 0 to 16000000, not ''"),
        (["--rate", "0"], "--rate takes a number from 1"),
        (["--wait", "1", "--workload", "ycsb-c"], "the ycsb-c workload has none"),
        (["--workload", "ycsb-e", "--command", "set"], "there is no sorted list"),
        (["--workload", "list", "--batch", "2"], "--batch is not for lists"),
        (["--workload", "ycsb-d", "--keys", "uniform"], "ycsb-d defines its own key"),
        (["--workload", "ycsb-d", "--key-bytes", "8"], "--key-bytes 12 or more"),
        (["--workload", "ycsb-a", "--reads", "0.1"], "ycsb-a defines its own access"),
        (["--plot", "/nonexistent/run.svg"], "cannot write /nonexistent/run.svg"),
    ])
    func benchRefusals(words: [String], message: String) throws {
        let run = try CommandRun("kvbench", words)
        #expect(run.exitCode == 2)
        #expect(run.errors.contains(message))
    }

    @Test func benchAgainstNothingFails() throws {
        let run = try CommandRun("kvbench", ["--port", "1", "--duration", "1s"])
        #expect(run.exitCode == 1)
        #expect(run.errors.contains("connect"))
    }
}
