// What an import concludes about its source.

import KVBase
import RecordFiles
import Testing

@Suite struct ImportSourceTests {
    private static let primary = ["role": "master", "master_replid": "a"]
    private static let replica = [
        "role": "slave", "master_link_status": "up", "master_replid": "a",
    ]

    private func status(_ info: [String: String], _ changes: [String: String] = [:]) -> SourceStatus
    {
        SourceStatus(info: info.merging(changes) { $1 }, hello: [:])
    }

    private func entry(_ key: String, expires: UInt64? = nil) -> KeyEntry {
        KeyEntry(key: Bytes(key.utf8), .string([]), expires: expires)
    }

    @Test func infoShowsWhetherASourceIsComplete() {
        #expect(status(Self.primary).problem == nil)
        #expect(status(Self.replica).problem == nil)
        #expect(status(Self.primary, ["cluster_enabled": "1"]).problem == nil)
        #expect(
            status(Self.replica, ["master_link_status": "down"]).problem == .disconnectedReplica)
        #expect(status(Self.primary, ["loading": "1"]).problem == .loading)
        #expect(status(Self.replica, ["async_loading": "1"]).problem == .loading)
        #expect(status(["redis_mode": "sentinel"]).problem == .sentinel)
        #expect(status([:]).problem == .unknownRole)
    }

    @Test func withoutInfoOnlyAStandalonePrimaryIsComplete() {
        func problem(_ role: String, _ mode: String) -> SourceStatus.Problem? {
            SourceStatus(info: [:], hello: ["role": role, "mode": mode]).problem
        }
        #expect(problem("master", "standalone") == nil)
        #expect(problem("replica", "standalone") == .unverifiedReplica)
        #expect(problem("master", "cluster") == .unverifiedClusterNode)
    }

    @Test func aChangeOfRoleLinkOrPrimaryIsDetected() {
        let (primary, replica) = (status(Self.primary), status(Self.replica))
        #expect(replica.change(since: replica) == nil)
        #expect(status(Self.primary, ["master_replid": "b"]).change(since: primary) == nil)
        #expect(status(Self.replica, ["master_replid": "b"]).change(since: replica) != nil)
        #expect(status(Self.replica, ["master_link_status": "down"]).change(since: replica) != nil)
        #expect(replica.change(since: primary) != nil)
        #expect(primary.change(since: replica) != nil)
    }

    @Test func onlyARisingCounterOfAPrimaryShowsWrites() {
        func hasWrites(_ info: [String: String], from before: Int, to after: Int) -> Bool {
            let name = "rdb_changes_since_last_save"
            return status(info, [name: "\(after)"]).hasWrites(
                since: status(info, [name: "\(before)"]))
        }
        #expect(hasWrites(Self.primary, from: 5, to: 6))
        #expect(!hasWrites(Self.primary, from: 5, to: 5))
        #expect(!hasWrites(Self.primary, from: 5, to: 0))
        #expect(!hasWrites(Self.replica, from: 5, to: 6))
    }

    @Test func keyCountsAreParsed() {
        let counts = SourceStatus.keyCounts(in: [
            "db3": "keys=9,expires=2,avg_ttl=70", "other": "1",
        ])
        #expect(counts.mapValues { [$0.total, $0.persistent] } == [3: [9, 7]])
    }

    @Test func aKeyMayDisappearOnlyByExpiring() {
        var census = KeyCensus()
        census.beginPass()
        for key in ["kept", "deleted", "deleted"] { census.add(entry(key)) }
        census.add(entry("expiring", expires: 10_000))
        // Two parts of a hash, which lasts as long as the first of them.
        for time: UInt64 in [20_000, 5_000] {
            census.add(KeyEntry(key: [1], .hash([.init(name: [], value: [], expires: time)])))
        }
        census.add(unread: [2])
        #expect(census.vanishedCount(at: 0) == 0)
        census.beginPass()
        census.add(entry("kept"))
        #expect([9_000, 10_000, 20_000].map(census.vanishedCount) == [3, 2, 1])
        #expect(census.persistentCount == 4)
    }
}
