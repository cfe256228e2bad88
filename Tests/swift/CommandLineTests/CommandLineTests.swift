// The command lines of the built programs, as far as they need no cluster. What does need one is
// tested by Tests/integration.

import Foundation
import TestKit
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

    static let refused: [(words: [String], code: Int32)] = [
        ([], 2),
        (["tabel"], 2),
        (["table", "crate"], 2),
        (["table"], 2),
        (["help", "tabel"], 2),
        (["table", "--dir", "/nonexistent"], 2),
        (["--dir", "/nonexistent"], 2),
        (["--dir", "/nonexistent", "status"], 7),
        (["ops", "--dir=/nonexistent", "list"], 7),
        (["-o", "json", "ops", "--no-color", "show"], 2),
        (["status"], 2),
        (["status", "--controllers", "127.0.0.1:1"], 3),
        (["status", "--controllers", "nowhere"], 2),
        (["status", "--dir", "/nonexistent"], 7),
        (["status", "--otput", "json"], 2),
        (["status", "-o", "yaml"], 2),
        (["status", "--request-timeout", "soon"], 2),
        (["status", "--request-timeout", "9999999d", "--controllers", "127.0.0.1:1"], 3),
        (["status", "extra", "--controllers", "127.0.0.1:1"], 2),
        (["record", "get", "stocks"], 2),
        (["record", "put", "t", "k", "v", "--if", "x", "--controllers", "127.0.0.1:1"], 2),
        (["table", "export"], 2),
        (["table", "export", "t", "--format", "xml"], 2),
        (["table", "export", "t", "--continue"], 2),
        (["table", "export", "t", "/proc/self/exe"], 7),
        (["table", "import", "t"], 2),
        (["table", "import", "t", "/nonexistent/x.csv"], 1),
        (["table", "import", "t", "-", "--separator", "ab"], 2),
        (["table", "import", "t", "-", "--key", "a", "--value", "a"], 2),
        (["table", "import", "t", "-", "--controllers", "127.0.0.1:1"], 3),
        (["table", "create", "t", "--vranges", "8"], 2),
        (["table", "create", "t", "--partition", "hash", "--vranges", "1"], 2),
        (["table", "create", "t", "--partition", "hash", "--split", "k"], 2),
        (["split"], 2),
        (["split", "t", "--at", "a\\xZZ"], 2),
        (["split", "t", "--at", "a\\"], 2),
        (["split", "t", "--shard", "first"], 2),
        (["split", "t", "--to", "any"], 2),
        (["split", "t", "--to", "0"], 2),
        (["split", "t", "--wait", "--no-wait"], 2),
        (["split", "t", "--dry-run", "--wait"], 2),
        (["split", "t", "--at"], 2),
        (["shard", "move", "stocks"], 2),
        (["shard", "move", "3", "--to", "none"], 2),
        (["shard", "merge", "-1"], 2),
        (["shard", "merge", "3", "4"], 2),
        (["ops", "apply"], 2),
        (["ops", "apply", "/nonexistent/plan.json"], 1),
        (["ops", "apply", "-"], 2),
        (["ops", "apply", "-", "--dry-run"], 2),
        (["ops", "pause"], 2),
        (["ops", "reverse", "x"], 2),
        (["ops", "puase", "1"], 2),
        (["backup", "poins"], 2),
        (["cluster", "why", "shard"], 2),
        (["cluster", "events", "tables", "t"], 2),
        (["cluster", "events", "--since", "tomorrow"], 2),
        (["cluster", "events", "--since", "2026-02-30"], 2),
        (["cluster", "events", "--since", "25:00"], 2),
        (["cluster", "events", "--since", "2999-01-01"], 2),
        (["cluster", "events", "--since", "yesterday 18:30", "--controllers", "127.0.0.1:1"], 3),
        (
            [
                "cluster", "events", "--since", "2024-02-29 23:59:59", "--controllers",
                "127.0.0.1:1",
            ], 3
        ),
        (["cluster", "whatif"], 2),
        (["cluster", "whatif", "--load", "twice"], 2),
        (["cluster", "whatif", "--data", "=2x"], 2),
        (["cluster", "whatif", "--load", "2x", "--load", "+30%"], 2),
        (["cluster", "whatif", "--add", "2", "--for", "1h"], 2),
        (["cluster", "whatif", "--add", "0"], 2),
        (["cluster", "whatif", "--set", "repair"], 2),
        (["cluster", "whatif", "--lose", "node-1", "--until", "yesterday"], 2),
        (["cluster", "whatif", "--until", "2999-01-01"], 2),
        (["cluster", "whatif", "--compare", "/nonexistent/x.json"], 1),
        (["cluster", "whatif", "--compare", "-"], 2),
        (["cluster", "whatif", "--compare", "f.json", "--add", "2"], 2),
        (
            [
                "cluster", "whatif", "--load", "orders=-20%", "--until", "march", "--controllers",
                "127.0.0.1:1",
            ], 3
        ),
        (["audit", "list", "--since", "2h", "--controllers", "127.0.0.1:1"], 3),
        (["cluster", "why", "--since", "2024-03-01T12:00:00Z", "--controllers", "127.0.0.1:1"], 3),
        (["load", "heat", "--by", "colour"], 2),
        (["load", "heat", "orders", "--since", "tomorrow"], 2),
        (["config", "lst"], 2),
        (["config", "set", "repair"], 2),
        (["load", "top", "--limit", "0"], 2),
        (["node", "weight", "node-1", "-5"], 2),
        (["node", "weight", "node-1", "256"], 2),
        (["node", "maintenance", "node-1"], 2),
        (["node", "maintenance", "node-1", "--for", "1h", "--end"], 2),
        (["node", "maintenance", "node-1", "--for", "long"], 2),
        (["node", "remove", "node-1"], 7),
        (["node", "drain", "node-1", "--end", "--dry-run"], 2),
        (["playground", "up"], 2),
        (["playground", "up", "--dir", "/nonexistent/x", "--replicas", "2"], 2),
        (["playground", "up", "--dir", "/nonexistent/x", "--nodes", "2"], 2),
        (["playground", "start", "node-1", "--dir", "/nonexistent"], 7),
        (["completion", "tcsh"], 2),
        (["database", "import"], 2),
        (["database", "import", "redis://:secret@host"], 2),
        (["table", "import", "t"], 2),
        (["join-token", "revoke", "x"], 2),
        (["metadata", "restore", "--data"], 2),
        (["backup", "verify", "--cluster", "1"], 2),
        (["backup", "verify", "--scope", "data", "--key", "k"], 2),
        (["cluster", "upgrade", "--offline", "--watch", "1s"], 2),
    ]

    @Test(arguments: refused)
    func refusalsSayWhy(words: [String], code: Int32) throws {
        let run = try CommandRun("kvctl", words)
        #expect(run.exitCode == code)
        let errors = run.errors.replacing(CommandRun.directory.path, with: "BIN")
        #expect(Golden.mismatch(errors, (["kvctl"] + words).joined(separator: " ")) == nil)
        #expect(run.output.isEmpty)
    }

    @Test(arguments: [("2", 1), ("0.5", 1), ("2s", 0), ("1h30m", 0), ("1.5h", 0)])
    func aDurationWithoutAUnitGetsOneWarning(duration: String, count: Int) throws {
        let run = try CommandRun(
            "kvctl", ["status", "--request-timeout", duration, "--dir", "/nonexistent"])
        #expect(run.exitCode == 7)
        #expect(run.errors.ranges(of: "is read as seconds").count == count, "\(run.errors)")
    }

    /// What cannot be read is no empty input: nothing is done with it.
    @Test(arguments: [["record", "put", "t", "k", "-"], ["ops", "apply", "-"]])
    func inputThatCannotBeReadIsAnError(words: [String]) throws {
        let directory = FileHandle(fileDescriptor: open("/", O_RDONLY), closeOnDealloc: true)
        let run = try CommandRun(
            "kvctl", words + ["--controllers", "127.0.0.1:1"], input: directory)
        #expect(run.exitCode == 1)
        #expect(Golden.mismatch(run.errors, "unreadable input: \(words[0])") == nil)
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

    /// A reader that has seen enough is none: `kvctl shard list | head`.
    @Test func aReaderThatGoesAwayIsNoError() throws {
        let pipe = Pipe()
        try pipe.fileHandleForReading.close()
        let run = try CommandRun("kvctl", ["--help"], output: pipe.fileHandleForWriting)
        #expect(run.exitCode == 0 && run.errors.isEmpty)
    }

    @Test(arguments: [
        (["help"], "usage: kvctl NOUN VERB"), (["help", "table"], "usage: kvctl table VERB"),
        (["help", "table", "create"], "usage: kvctl table create NAME"),
        (["table", "--help"], "usage: kvctl table VERB"), (["help", "help"], "usage: kvctl help"),
        (["split", "--help"], "usage: kvctl split TABLE"),
        (["node", "list", "--help"], "usage: kvctl node list"),
        (["help", "cluster", "why"], "usage: kvctl cluster why"),
        (["certs", "--help"], "usage: kvctl certs VERB"),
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
        (
            ["table", ""],
            [
                "create", "list", "describe", "swap", "drop", "colocate", "release", "set",
                "export", "import", "verify", "restore",
            ]
        ),
        (["table", "create", "--par"], ["--partition"]),
        (["config", ""], ["list", "get", "set"]),
        (["ops", "p"], ["pause"]),
        (["backup", "ke"], ["key", "keep"]),
        (["table", "create", "t", "--if"], ["--if-not-exists"]),
        (["node", "d"], ["describe", "drain", "decommission"]),
        (["table", "export", "t", "--tt"], ["--ttl"]),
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
        ["--workload", "eat"],
        ["--records", "1000", "--key-bytes", "2"],
        ["--duration", "never"],
        ["--port"],
        ["--hot", "0.1"],
        ["--hot", "0:0.9"],
        ["--hot", "0.1:0.9", "--keys", "zipf"],
        ["--single-hot-key", "--workload", "load"],
        ["--reads", "2"],
        ["--value-bytes", "16,"],
        ["--rate", "0"],
        ["--wait", "1", "--workload", "ycsb-c"],
        ["--workload", "ycsb-e", "--command", "set"],
        ["--workload", "list", "--batch", "2"],
        ["--workload", "ycsb-d", "--keys", "uniform"],
        ["--workload", "ycsb-d", "--key-bytes", "8"],
        ["--workload", "ycsb-a", "--reads", "0.1"],
        ["--plot", "/nonexistent/run.svg"],
    ])
    func benchRefusals(words: [String]) throws {
        let run = try CommandRun("kvbench", words)
        #expect(run.exitCode == 2)
        #expect(Golden.mismatch(run.errors, (["kvbench"] + words).joined(separator: " ")) == nil)
    }

    @Test func benchAgainstNothingFails() throws {
        let run = try CommandRun("kvbench", ["--port", "1", "--duration", "1s"])
        #expect(run.exitCode == 1)
        #expect(run.errors.contains("connect"))
    }
}
