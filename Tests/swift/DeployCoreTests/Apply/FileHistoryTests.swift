// How a topology file is judged after others have been applied.

import Foundation
import KVBase
import Testing

@testable import DeployCore
@testable import TopologyFile

struct FileHistoryTests {
    /// A file, written as `PLACE TIME ENTRY...`. Each entry is also a part of the cluster. A trailing `!` marks a run
    /// that did not complete.
    private static func stamp(_ text: String) -> (stamp: FileStamp, entries: [String]) {
        let words = text.split(separator: " ").map(String.init).filter { $0 != "!" }
        let entries = Array(words[2...])
        return (FileStamp(entries: entries, place: words[0], modified: Int64(words[1])!), entries)
    }

    /// The cluster has `db1` before the first file.
    private static func history(_ files: [String]) -> FileHistory {
        var history = FileHistory()
        for file in files {
            let (stamp, entries) = stamp(file)
            history.begin(stamp, wanted: Set(entries), existing: ["db1"])
            if !file.hasSuffix("!") { history.complete() }
        }
        return history
    }

    struct Case: CustomTestStringConvertible {
        let testDescription: String
        let applied: [String]
        let file: String
        let standing: FileHistory.Standing
        let mayRemoveHost: Bool

        init(
            _ name: String, _ applied: [String], _ file: String, _ standing: FileHistory.Standing,
            removesDB4: Bool
        ) {
            (testDescription, self.applied, self.file) = (name, applied, file)
            (self.standing, mayRemoveHost) = (standing, removesDB4)
        }
    }

    private static let home = ["anna 10 db1", "anna 20 db1 db4"]
    private static let jobs = ["job1 10 db1", "job2 20 db1 db4"]
    private static let team = ["anna 10 db1", "bob 20 db1 db4"]
    private static let first = FileHistory.Standing.superseded(revision: 1)

    static let cases: [Case] = [
        .init("edited back in place", home, "anna 30 db1", .current, removesDB4: true),
        .init("edited within one tick", home, "anna 20 db1", .current, removesDB4: true),
        .init("an old copy", home, "old 15 db1", first, removesDB4: false),
        .init("an old copy moved into place", home, "anna 15 db1", first, removesDB4: false),
        .init("an old copy, copied again", home, "old 30 db1", first, removesDB4: false),
        .init("an edit of an old copy", home, "bob 30 db1 x", .copy(basis: 0), removesDB4: false),
        .init("an edit before the last one", home, "bob 15 db1 x", .older, removesDB4: false),
        .init(
            "an edit of a copy with a later change", home + ["anna 30 db1 db4 x"], "bob 40 db1 x y",
            .copy(basis: 3), removesDB4: true),
        .init(
            "an edit of a copy with only an earlier change",
            ["anna 5 db1", "anna 10 db1 x", "anna 20 db1 x db4"], "bob 40 db1 x y", .copy(basis: 2),
            removesDB4: false),
        .init(
            "a setting that came back proves nothing",
            ["anna 5 db1 x", "anna 10 db1", "anna 20 db1 db4", "anna 30 db1 db4 x"],
            "bob 40 db1 x y", .copy(basis: 0), removesDB4: false),
        .init(
            "a colleague who has applied the current file", home + ["bob 25 db1 db4"], "bob 30 db1",
            .current, removesDB4: true),
        .init("left behind by a colleague", team, "anna 10 db1", first, removesDB4: false),
        .init("left behind and saved again", team, "anna 30 db1", first, removesDB4: false),
        .init("left behind and edited", team, "anna 30 db1 x", .copy(basis: 0), removesDB4: false),
        .init("a job that reverts", jobs, "job3 30 db1", .current, removesDB4: true),
        .init(
            "a job that only deletes", ["job1 10 db1 x", "job2 20 db1 x db4"], "job3 30 db1",
            .current, removesDB4: true),
        .init(
            "a new copy beside the only file", ["pc:/anna/new 20 db1 db4"], "pc:/anna/old 30 db1",
            .copy(basis: 0), removesDB4: false),
        .init(
            "a second job that only deletes", ["ci:/1/file 20 db1 db4"], "ci:/2/file 30 db1",
            .current, removesDB4: true),
        .init(
            "a script with temporary files", ["pc:/tmp/a 10 db1", "pc:/tmp/b 20 db1 db4"],
            "pc:/tmp/c 30 db1", .current, removesDB4: true),
        .init("a job that was overtaken", jobs, "job3 15 db1", first, removesDB4: false),
        .init(
            "an edit of an old copy among jobs", jobs, "bob 30 db1 x", .copy(basis: 0),
            removesDB4: false),
        .init(
            "a removal is repeated from anywhere", home + ["anna 30 db1 !"], "bob 1 db1", .current,
            removesDB4: true),
        .init(
            "a failed file supersedes nothing", ["anna 10 db1", "bob 20 db1 db4 !"], "anna 10 db1",
            .older, removesDB4: false),
        .init(
            "a copy from before the history", ["anna 20 db1 db4"], "old 10 db1", .older,
            removesDB4: false),
        .init(
            "an edit of a copy from before the history", ["anna 20 db1 db4"], "bob 30 db1 x",
            .copy(basis: 0), removesDB4: false),
    ]

    @Test(arguments: cases) func standing(_ example: Case) {
        let history = Self.history(example.applied)
        let standing = history.standing(of: Self.stamp(example.file).stamp)
        #expect(standing == example.standing)
        #expect(history.hasSeen("db4", standing) == example.mayRemoveHost)
    }

    @Test func withoutAHistoryOnlyTheAgeCounts() {
        let file = Self.stamp("anna 10 db1").stamp
        #expect(FileHistory().standing(of: file) == .current)
        #expect(FileHistory().standing(of: file, lastChange: 10) == .current)
        #expect(FileHistory().standing(of: file, lastChange: 11) == .older)
    }

    @Test func anyCopyHasSeenWhatPredatesTheHistory() {
        #expect(Self.history(Self.home).hasSeen("db1", .copy(basis: 0)))
    }

    @Test func theHistoryIsBoundedAndStillGuardsOldAdditions() throws {
        func history(edits: Int) -> FileHistory {
            Self.history(Self.home + (0..<edits).map { "anna \(1_000 + $0) db1 db4 x\($0)" })
        }
        let (long, longer) = (history(edits: 200), history(edits: 800))
        #expect(try JSONEncoder().encode(long).count == JSONEncoder().encode(longer).count)
        let standing = long.standing(of: Self.stamp("old 5000 db1").stamp)
        #expect(standing == .copy(basis: 0) && !long.hasSeen("db4", standing))
    }

    @Test func onlyTheMeaningOfAFileCounts() throws {
        func entries(_ text: String) throws -> Set<String> {
            Set(FileStamp.entries(of: try YAMLParser.document(Bytes(text.utf8))))
        }
        let plain = try entries("version: 1\nhosts: [{name: a, disks: [/x, /y]}, {name: b}]")
        #expect(
            try plain
                == entries(
                    """
                    x-b: &b {name: b}  # the second host
                    packages: debs
                    settings:
                    hosts:
                      - *b
                      - {disks: [/x, /y], name: "a"}
                    """))
        #expect(try plain != entries("hosts: [{name: a, disks: [/y, /x]}, {name: b}]"))
        #expect(try entries("settings: {node: {zone: }}") != entries("settings: {node: }"))
    }

    @Test func aStampHasTheRealPathAndNoFutureTime() throws {
        let (files, path) = (FileManager.default, NSTemporaryDirectory() + UUID().uuidString)
        try topologyText().write(toFile: path, atomically: false, encoding: .utf8)
        try files.createSymbolicLink(atPath: path + ".link", withDestinationPath: path)
        defer { for name in [path, path + ".link"] { try? files.removeItem(atPath: name) } }
        func stamp(at date: Date) throws -> FileStamp {
            try files.setAttributes([.modificationDate: date], ofItemAtPath: path)
            return try TopologyFile.load(path + ".link").stamp
        }
        let old = try stamp(at: Date(timeIntervalSince1970: 1_000))
        #expect(try old.modified == 1_000_000 && old == TopologyFile.load(path).stamp)
        let future = try stamp(at: Date(timeIntervalSinceNow: 3_600)).modified
        #expect(future <= Int64(Date(timeIntervalSinceNow: 1).timeIntervalSince1970 * 1_000))
    }
}
