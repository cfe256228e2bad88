// The scripts of `cluster destroy`, on directories that the tests create.

import Foundation
import Testing

@testable import DeployCore
@testable import Deployment

@Suite(.serialized) struct DataDeletionTests {
    let hosts: LocalHosts

    init() throws { hosts = try LocalHosts() }

    private func create(_ files: [String: String]) throws {
        for (name, text) in files {
            let parent = ("\(hosts.root)/\(name)" as NSString).deletingLastPathComponent
            try FileManager.default.createDirectory(
                atPath: parent, withIntermediateDirectories: true)
            try hosts.write(name, text)
        }
    }

    private func names(in directory: String) throws -> [String] {
        try FileManager.default.contentsOfDirectory(atPath: "\(hosts.root)/\(directory)").sorted()
    }

    private func directory(_ name: String, _ role: DaemonRole = .node) -> DataDirectory {
        DataDirectory(
            host: "a", path: "\(hosts.root)/\(name)/", entries: DataDirectory.entries(of: role))
    }

    @Test func onlyTheDaemonsEntriesAreDeleted() throws {
        try create([
            "node/identity": "format 1\ncluster 00000000000000aa\n", "node/identity.tmp": "",
            "node/log/1": "",
            "node/fill-1-2": "", "node/notes.txt": "", "node/lost+found/x": "", "outside/kept": "",
            "controller/quorum/identity": "MAGICNUMABCDEFGHrest",
        ])
        symlink(hosts.root + "/outside", hosts.root + "/node/log/link")
        let all = [directory("node"), directory("controller", .controller), directory("missing")]
        try hosts.withSession { session in
            let facts = try session.inspect(all)
            #expect(
                all.map { facts[$0.path] } == [
                    .init(clusterID: "00000000000000aa"), .init(clusterID: "4847464544434241"),
                    .init(hasData: false),
                ])
            for _ in 0..<2 {
                let left = try all.map(session.deleteData)
                #expect(left == [["notes.txt"], [], []])
            }
            let after = try session.inspect(all)
            #expect(after.values.allSatisfy { !$0.hasData })
        }
        #expect(try names(in: "node") == ["lost+found", "notes.txt"])
        #expect(try names(in: "outside") == ["kept"])
    }

    @Test(arguments: ["link", "parent/real", "inner", "mounted"])
    func linksAndMountsAreNotEntered(name: String) throws {
        try create(["real/log/1": "", "inner/identity": "", "mounted/lsm/sub/1": ""])
        symlink(hosts.root + "/real", hosts.root + "/link")
        symlink(hosts.root, hosts.root + "/parent")
        symlink(hosts.root + "/real/log", hosts.root + "/inner/log")
        try hosts.install("findmnt", "echo /; echo \(hosts.root)/mounted/lsm/sub")
        try hosts.withSession { session in
            let facts = try session.inspect([directory(name)])
            #expect(facts.values.first?.barrier != nil)
            #expect(throws: DeployError.self) { try session.deleteData(in: directory(name)) }
        }
        #expect(try names(in: "real/log") == ["1"])
        #expect(try names(in: "mounted/lsm/sub") == ["1"])
        #expect(try names(in: "inner") == ["identity", "log"])
    }

    @Test func onlyThisClustersBackupIsDeleted() throws {
        try create([
            "backup/data/4847464544434241-c-1-2": "", "backup/data/00000000000000bb-c-1-2": "",
            "backup/metadata/log-1-2-3.rkb": "MAGICNUM2ABCDEFGHrest",
            "backup/metadata/snapshot-1-2.rkb.partial": "MAGICNUM1ABCDEFGH",
            "backup/metadata/snapshot-3-4.rkb": "MAGICNUM1BBCDEFGH",
            "backup/metadata/log-5-6-7.rkb": "",
        ])
        try hosts.withSession { session in
            for name in ["backup", "backup", "missing"] {
                try session.deleteBackup(in: "\(hosts.root)/\(name)", of: "4847464544434241")
            }
        }
        #expect(try names(in: "backup/data") == ["00000000000000bb-c-1-2"])
        #expect(try names(in: "backup/metadata") == ["log-5-6-7.rkb", "snapshot-3-4.rkb"])
    }
}
