// What a start finds of changes that nobody held any more.

import BackupCore
import KVBase
import NodeCore
import ReplicationCore
import ShardCore
import Testing

@testable import NodeRuntime

@Suite struct SpanSourceTests {
    private func position(_ index: UInt64) -> LogPosition {
        LogPosition(index: LogIndex(index), term: Term(1))
    }

    @Test func recordsAreAsTheEntriesLeftThem() throws {
        let fixture = try StoreFixture()
        var entries: [LogEntry] = []
        // The shard came with the first entry.
        let writes = [(OperationCode.put, "a", 5), (.put, "b", 6), (.delete, "a", 7)]
        for (index, (code, key, time)) in writes.enumerated() {
            let operation = fixture.bytes(code, key, code == .put ? [1] : [])
            try fixture.write(operation, at: UInt64(time))
            var payload = ByteWriter()
            payload.write(fixture.at(UInt64(time)))
            payload.write(UInt32(1))
            payload.writeRaw(operation)
            entries.append(
                LogEntry(
                    term: Term(1), index: LogIndex(UInt64(index + 2)), kind: .command,
                    payload: payload.take()))
        }
        let state = fixture.store.state
        #expect(state.applied == position(4))
        let source = SpanSource(
            group: GroupID(1), store: fixture.store.id, applied: state.applied,
            shards: state.shards, before: position(1), entries: entries)
        func change(_ key: String, _ time: UInt64, _ record: Bytes?) -> RecordChange {
            RecordChange(
                table: TableID(1), key: Bytes(key.utf8), sequencer: fixture.at(time),
                record: record)
        }

        let whole = try #require(try source.read(behind: nil, from: fixture.engine))
        #expect(
            whole.run
                == GroupRun(
                    group: GroupID(1), before: position(1), through: LogIndex(4),
                    mark: fixture.at(7), isSpan: true))
        #expect(Set(whole.changes.changes) == [change("a", 7, nil), change("b", 6, [0, 1])])

        let rest = try #require(try source.read(behind: position(3), from: fixture.engine))
        #expect(rest.run.before == position(3))
        #expect(rest.changes.changes == [change("a", 7, nil)])
        #expect(try source.read(behind: position(4), from: fixture.engine) == nil)
    }
}
