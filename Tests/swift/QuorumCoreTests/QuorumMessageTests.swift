import KVBase
import QuorumCore
import Testing

@Suite struct QuorumMessageTests {
    private static let first = Sequencer(time: 1, counter: 2, node: NodeID(3))
    private static let second = Sequencer(time: 4, counter: 0, node: NodeID(5))

    /// Any cut of it is refused.
    private func comesBack<Value: Equatable>(
        _ value: Value, _ encode: (Value, inout ByteWriter) -> Void,
        _ decode: (inout ByteReader) throws(DatabaseError) -> Value
    ) throws {
        var writer = ByteWriter()
        encode(value, &writer)
        #expect(try ByteReader.decode(writer.bytes, decode) == value)
        for count in 0..<writer.count {
            #expect(throws: DatabaseError.self) {
                try ByteReader.decode(Bytes(writer.bytes[..<count]), decode)
            }
        }
    }

    @Test func requestsComeBack() throws {
        let record = QuorumRecord(Self.first, value: [1, 2])
        let contents: [QuorumRequest.Content] = [
            .key([9], .ask(withValues: true)), .key([9], .store(record, isNew: true)),
            .key([9], .store(record, isNew: false)),
            .key([], .put([1], context: [Self.first, Self.second])),
            .key([9], .put(nil, context: [])), .key([9], .forget(marks: [Self.first])),
            .step(.tell), .step(.open(above: Self.first)), .step(.seal(Self.first)),
            .step(.drain(Self.first)), .step(.agree(Self.first)),
            .compare(ComparedRange(range: KeyRange(start: [1], end: nil), bits: 65)),
            .kept(after: nil), .kept(after: [7]),
            .fill([.init(key: [1], record: record)], from: [1], to: nil),
            .fill([], from: [], to: []),
            .refill(
                [.init(key: [1], record: record)], after: .init(cursor: [1], records: 2, bytes: 3)),
            .page(
                PageRequest(
                    range: KeyRange(start: [1], end: [2]), count: 3, bytes: 4, withValues: true)),
            .copies([.init(key: [1], record: record), .init(key: [], record: record)]),
        ]
        for (number, content) in contents.enumerated() {
            try comesBack(
                QuorumRequest(
                    number: UInt64(number), replica: ReplicaID(1), shard: ShardID(2),
                    epoch: Epoch(3), content: content),
                { $0.encode(into: &$1) },
                { (reader) throws(DatabaseError) in try QuorumRequest(from: &reader) })
        }
    }

    @Test func answersComeBack() throws {
        let record = QuorumRecord(Self.first, value: [1, 2])
        let bare = QuorumRecord(Self.first, value: nil)
        let contents: [QuorumReply.Content] = [
            .key(
                .holding(
                    KeyState(record: record, floor: .zero), sealed: Self.second, isBare: false)),
            .key(
                .holding(KeyState(record: bare, floor: .zero), sealed: Self.second, isBare: true)),
            .key(
                .holding(KeyState(record: nil, floor: Self.first), sealed: .zero, isBare: false)),
            .key(.stored), .key(.put(record, Self.first)), .key(.notTaken),
            .key(.refused(DatabaseError(.tooLarge, "no"))),
            .floors(Floors(sealed: Self.second, agreed: Self.first)),
            .parts([KeyPart(start: [1], sum: 2, count: 3)]),
            .kept([HintedKey(key: [1], marks: [Self.first, Self.second])], end: [2]),
            .kept([], end: nil), .cursor(nil), .cursor([]), .cursor([3]),
            .refilled(.init(cursor: [1], records: 2, bytes: 3)),
            .page(
                RecordPage(
                    entries: [.init(key: [1], record: record)], end: [2], floor: Self.first)),
            .page(RecordPage(entries: [], end: nil, floor: Self.first)),
        ]
        for (number, content) in contents.enumerated() {
            try comesBack(
                QuorumReply(
                    number: UInt64(number), epoch: Epoch(3), content: content),
                { $0.encode(into: &$1) },
                { (reader) throws(DatabaseError) in try QuorumReply(from: &reader) })
        }
    }
}
