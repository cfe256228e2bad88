// Deadlines of single fields of a small hash, under leaders whose clocks differ.

import KVBase
import NodeCore
import ShardCore
import Testing
import ValueCore

@testable import NodeRuntime

@Suite struct FieldExpiryTests {
    private let fixture: StoreFixture

    init() throws { fixture = try StoreFixture() }

    private func change(_ action: RecordUpdate.Action) -> Bytes {
        var writer = ByteWriter()
        RecordUpdate(action).encode(into: &writer)
        return fixture.bytes(.updateKey, "h", writer.take())
    }

    /// Of a leader with this clock, in milliseconds: no sequencer is below one that was applied.
    private func present(_ clock: UInt64) -> UInt64 {
        max(clock, Timestamp(fixture.store.state.floor).milliseconds)
    }

    /// What a leader answers, as `RecordReader.read` has it.
    private func isThere(_ field: Bytes, clock: UInt64) throws -> Bool {
        var names = ByteWriter()
        names.write(list: [field]) { writer, name in writer.write(name) }
        let time = ReadTime(group: fixture.store.state.time, clock: clock * 1_000_000)
        return try fixture.with(fixture.bytes(.readRecord, "h", names.bytes)) { operation in
            _ = try fixture.store.locate(operation)
            let names = try operation.fieldNames()
            var excerpt: HashExcerpt?
            var isEnding = false
            try fixture.engine.get(fixture.store.key.bytes) { bytes in
                Result {
                    guard let record = bytes.flatMap({ StoredRecord($0) }) else { return }
                    let (standing, fields) = try time.expiry(of: record.value, names)
                    excerpt = fields
                    isEnding = standing == .ending
                }
            }.get()
            if isEnding {
                let time = present(clock)
                try fixture.write(change(.expire), at: time)
                fixture.store.begin()
                try fixture.store.read(operation, fixture.at(time)) { excerpt = $1 }
            }
            guard let body = excerpt?.body else { return false }
            return try body.withUnsafeBytes { body in
                let value = try StoredValue(
                    flags: body[0], UnsafeRawBufferPointer(rebasing: body[1...]))
                return try InlineHash(value).size(at: Timestamp(milliseconds: 0)).fields > 0
            }
        }
    }

    /// A reader is told what the leader's clock says, and a field that was missing is not back until it is written.
    @Test(arguments: 1...10 as ClosedRange<UInt64>)
    func aFieldThatWasMissingStaysSo(seed: UInt64) throws {
        var random = SeededRandom(seed: seed)
        var now: UInt64 = 1_000
        var deadlines: [Bytes: UInt64] = [:]
        var missing: Set<Bytes> = []
        for step in 0..<300 {
            now += random.below(4)
            let clock = now + random.below(20)
            let field: Bytes = [UInt8(ascii: "a") + UInt8(random.below(4))]
            if random.chance(1, in: 4) {
                let time = present(clock)
                let length = 1 + random.below(40)
                let update = field.withUnsafeBytes { name in
                    change(.fields([FieldUpdate(name, ValueUpdate(.set(name), .lasting(length)))]))
                }
                try fixture.write(update, at: time)
                deadlines[field] = time + length
                missing.remove(field)
            } else {
                let expected = deadlines[field].map { $0 >= present(clock) } ?? false
                let isThere = try isThere(field, clock: clock)
                #expect(isThere == expected, "step \(step)")
                #expect(!isThere || !missing.contains(field), "step \(step)")
                if !isThere { missing.insert(field) }
            }
        }
    }
}
