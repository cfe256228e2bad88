import KVBase
import NodeCore
import ShardCore
import Testing

@Suite struct ReadAdmissionTests {
    private enum Path { case now, ordered, stale, notLeader }

    /// For the key "m". A nil `phase`: the shard is not here.
    private func path(
        _ role: ReadAdmission.Role = .leader, code: OperationCode = .get,
        flags: OperationFlags = [], phase: ShardPhase? = .owned, hasFetches: Bool = false,
        hasPendingWrite: Bool = false
    ) throws -> Path {
        let shard = Shard(
            id: ShardID(1), table: TableID(1), range: .all, group: GroupID(1), epoch: Epoch(1),
            state: .active)
        let owned = phase.map { OwnedShard(shard: shard, partitioning: .range, phase: $0) }
        var writer = ByteWriter()
        Bytes("m".utf8).withUnsafeBytes {
            writer.writeOperation(
                group: shard.group, shard: shard.id, epoch: shard.epoch, code: code, flags: flags,
                key: $0, value: UnsafeRawBufferPointer(start: nil, count: 0))
        }
        return try writer.bytes.withUnsafeBytes {
            var reader = ByteReader($0)
            let operation = try ClientOperation(from: &reader)
            let key = StorageKey(keyBytesMax: 1)
            key.set(StoreID(1), shard.table, .range, key: operation.key)
            let decision = ReadAdmission(role: role, hasFetches: hasFetches).decide(
                operation, key: key, locate: { owned }, hasPendingWrite: hasPendingWrite)
            return switch decision {
            case .now: .now
            case .ordered: .ordered
            case .stale: .stale
            case .notLeader: .notLeader
            }
        }
    }

    private func importing(upTo cursor: String) -> ShardPhase {
        .importing(from: .group(GroupID(2)), floor: .zero, cursor: Bytes(cursor.utf8))
    }

    @Test func eachRoleServesItsConsistencyLevels() throws {
        let expected: [(ReadAdmission.Role, [Path])] = [
            (.unavailable, [.notLeader, .notLeader, .notLeader]),
            (.follower, [.notLeader, .notLeader, .stale]),
            (.suspendedLeader, [.notLeader, .notLeader, .stale]),
            (.leader, [.now, .now, .stale]),
        ]
        for (role, paths) in expected {
            #expect(
                try [[], .quorumRead, .stale].map { try path(role, flags: $0) } == paths, "\(role)")
        }
    }

    @Test func aReadDoesNotOvertakeEarlierRequests() throws {
        #expect(try path(hasFetches: true) == .ordered)
        #expect(try path(hasPendingWrite: true) == .ordered)
    }

    @Test func onlyPlainReadsOfOwnedShardsAreImmediate() throws {
        #expect(try path(code: .readRecord, flags: .withoutValue) == .now)
        #expect(try path(code: .readRecord, flags: .watches) == .ordered)
        #expect(try path(code: .list) == .ordered)
        #expect(try path(phase: nil) == .ordered)
        #expect(try path(phase: importing(upTo: "a")) == .ordered)
    }

    @Test func theLeaderServesAStaleReadOfAKeyThatIsNotCopied() throws {
        #expect(try path(flags: .stale, phase: importing(upTo: "a")) == .ordered)
        #expect(try path(flags: .stale, phase: importing(upTo: "z")) == .stale)
    }
}
