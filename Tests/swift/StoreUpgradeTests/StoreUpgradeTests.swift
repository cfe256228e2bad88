import KVBase
import ReplicatedLog
import StoreUpgrade
import TestKit
import Testing

private let allowed = StoreUpgrade(isAllowed: true, program: "0.6.0")
private let refusing = StoreUpgrade(isAllowed: false, program: "0.6.0")
private let lowest = FormatVersion.lowest.rawValue

@Suite struct NodeUpgradeTests {
    private static let identity = "node 3\ncluster 00000000000000c1\ndisk 0\ndisks 2\n"
    private static let unmarked = "format 1\n" + identity
    private static let raised = marked(lowest, lowest, by: "0.6.0")

    private static func marked(_ level: UInt8, _ finalized: UInt8, by version: String) -> String {
        "format 2\n\(identity)level \(level)\nversion \(version)\nin-force \(finalized)\n"
    }

    private func disk(_ text: String) -> TemporaryDirectory {
        let directory = TemporaryDirectory()
        directory.write("identity", Bytes(text.utf8))
        return directory
    }

    private func text(_ disk: TemporaryDirectory) -> String {
        String(decoding: disk.read("identity"), as: UTF8.self)
    }

    @Test(arguments: [unmarked, marked(5, 5, by: "0.3.0"), marked(7, 6, by: "0.5.0")])
    func oldDisksAreRefusedUntouchedOrRaisedOnce(old: String) throws {
        let disks = [disk(old), disk(old)]
        let paths = disks.map(\.path)
        let error = #expect(throws: DatabaseError.self) {
            try refusing.raiseNode(directories: paths)
        }
        #expect(error?.code == .invalidRequest)
        #expect(error?.message.contains(FormatVersion.upgradeAdvice) == true)
        #expect(disks.allSatisfy { $0.files == ["identity"] && text($0) == old })
        #expect(try allowed.raiseNode(directories: paths))
        #expect(disks.map(text) == [Self.raised, Self.raised])
        #expect(try !refusing.raiseNode(directories: paths))
    }

    @Test func aCrashBetweenDisksNeedsNoSettingAgain() throws {
        let disks = [disk(Self.raised), disk(Self.unmarked)]
        #expect(try refusing.raiseNode(directories: disks.map(\.path)))
        #expect(disks.map(text) == [Self.raised, Self.raised])
    }

    @Test func emptyDamagedAndNewerDisksAreLeftToTheNode() throws {
        let texts = [
            "format 1\nnode 3\n", "format 3\n" + Self.identity, Self.marked(99, 99, by: "9.0.0"),
        ]
        let disks = texts.map(disk) + [TemporaryDirectory()]
        #expect(try !allowed.raiseNode(directories: disks.map(\.path)))
        #expect(disks.map(text) == texts + [""])
    }

    @Test func theDisksOfARunningNodeAreNotRaised() throws {
        let old = disk(Self.unmarked)
        let lock = try DirectoryLock(directory: old.path)
        defer { withExtendedLifetime(lock) {} }
        let error = #expect(throws: DatabaseError.self) {
            try allowed.raiseNode(directories: [old.path])
        }
        #expect(error?.code == .refused && text(old) == Self.unmarked)
    }
}

@Suite struct MetadataUpgradeTests {
    private static let since = "setting/upgrade.since"
    private static let closing = "setting/upgrade.closing"
    private let security = MetadataChange.put(key: Bytes("security".utf8), value: [1], lease: .none)
    private let marker = MetadataChange.put(
        key: FormatVersionMarker.key,
        value: FormatVersionMarker(formatVersion: lowest, version: "0.6.0").encode(), lease: .none)

    private func changes(
        _ upgrade: StoreUpgrade, level: UInt8?, _ texts: [String: String] = [:],
        hasCluster: Bool = true
    ) throws(DatabaseError) -> [MetadataChange]? {
        var values = texts.mapValues { Bytes($0.utf8) }
        values["controller/cluster"] = hasCluster ? [1] : nil
        values["level"] = level.map { FormatVersionMarker(formatVersion: $0, version: "").encode() }
        return try upgrade.metadataTransaction(security: [security]) { key in
            values[String(decoding: key, as: UTF8.self)].map {
                MetadataRecord(
                    key: key, value: $0, createRevision: Revision(1), modRevision: Revision(1),
                    lease: .none)
            }
        }?.changes
    }

    @Test(arguments: [nil, 5, 6] as [UInt8?])
    func oldMetadataIsRefusedOrRaised(level: UInt8?) throws {
        let error = #expect(throws: DatabaseError.self) { try changes(refusing, level: level) }
        #expect(error?.code == .invalidRequest)
        #expect(try changes(allowed, level: level) == [marker])
    }

    @Test func emptyAndSupportedMetadataIsLeftAlone() throws {
        #expect(try changes(refusing, level: nil, hasCluster: false) == nil)
        #expect(try changes(allowed, level: lowest, [Self.closing: "9"]) == nil)
    }

    @Test func anUnfinishedFinalizationIsDropped() throws {
        let deletions = [Self.since, Self.closing].map {
            MetadataChange.delete(key: Bytes($0.utf8))
        }
        let found = try changes(allowed, level: 6, [Self.since: "1800,2", Self.closing: "9"])
        #expect(found == [marker] + deletions)
    }

    @Test func aClusterThatWasBeingCreatedKeepsItsAuthentication() throws {
        #expect(try changes(allowed, level: 2, [Self.since: "0,1"])?.contains(security) == true)
        let stored = [Self.since: "0,1", "security": "stored"]
        #expect(try changes(allowed, level: 4, stored)?.contains(security) == false)
    }

    @Test func aRestoreNamesTheNodesThatNeedTheSetting() {
        #expect(StoreUpgrade.warning(about: [("a", lowest)]) == nil)
        #expect(
            StoreUpgrade.warning(about: [("a", lowest), ("b", 6)])?.contains("unlike b: ") == true)
    }
}
