import KVBase
import ReplicationCore
import Testing
import WireProtocol

@Suite struct FrameTests {
    private func frame(_ body: Bytes) -> Bytes {
        var writer = ByteWriter()
        Frame.append(.requests, to: &writer) { $0.writeRaw(body) }
        return writer.bytes
    }

    @Test func aFrameComesBack() throws {
        let bytes = frame([1, 2, 3]) + frame([])
        try bytes.withUnsafeBytes { buffer in
            let first = try #require(try Frame.parse(buffer))
            #expect(first.kind == .requests)
            #expect(Bytes(first.body) == [1, 2, 3])
            let rest = UnsafeRawBufferPointer(rebasing: buffer[first.byteCount...])
            let second = try #require(try Frame.parse(rest))
            #expect(second.body.isEmpty)
            #expect(second.byteCount == rest.count)
        }
    }

    @Test(arguments: [(12, [16]), (14, [4, 14])])
    func aMessageThatDoesNotFitGetsItsOwnFrame(mebibytes: Int, expected: [Int]) throws {
        var writer = ByteWriter()
        let start = Frame.begin(.peerMessages, in: &writer)
        writer.writeRaw(Bytes(repeating: 1, count: 4 << 20))
        let last = writer.count
        writer.writeRaw(Bytes(repeating: 2, count: mebibytes << 20))
        Frame.end(start, of: .peerMessages, lastMessage: last, in: &writer)
        var sizes: [Int] = []
        try writer.bytes.withUnsafeBytes { buffer in
            var rest = buffer
            while let frame = try Frame.parse(rest) {
                #expect(frame.kind == .peerMessages)
                sizes.append(frame.body.count)
                rest = UnsafeRawBufferPointer(rebasing: rest[frame.byteCount...])
            }
        }
        #expect(sizes == expected.map { $0 << 20 })
    }

    @Test func progressComesBack() throws {
        let progress = BackupProgress(
            group: GroupID(1), stored: LogPosition(index: LogIndex(2), term: Term(3)))
        var writer = ByteWriter()
        progress.encode(into: &writer)
        let read = try ByteReader.decode(writer.bytes) { (reader) throws(DatabaseError) in
            try BackupProgress(from: &reader)
        }
        #expect(read == progress)
        #expect(throws: DatabaseError.self) {
            try ByteReader.decode(Bytes(writer.bytes.dropLast())) {
                (reader) throws(DatabaseError) in try BackupProgress(from: &reader)
            }
        }
    }

    @Test func aCutFrameIsIncomplete() throws {
        let bytes = frame([1, 2, 3])
        for count in 0..<bytes.count {
            let parsed = try Bytes(bytes[..<count]).withUnsafeBytes { try Frame.parse($0) }
            #expect(parsed == nil, "\(count) bytes")
        }
    }

    @Test func everyFlippedBitIsFound() {
        let bytes = frame([1, 2, 3])
        for bit in 0..<bytes.count * 8 {
            var damaged = bytes
            damaged[bit / 8] ^= 1 << UInt8(bit % 8)
            // A longer length makes it incomplete; everything else is an error.
            let outcome = Result { try damaged.withUnsafeBytes { try Frame.parse($0) } }
            if case .success(let parsed?) = outcome { Issue.record("bit \(bit): \(parsed.kind)") }
        }
    }

    @Test func aHelloComesBack() throws {
        for addresses in [[], ["10.0.0.1:6379"], ["10.0.0.1:6379", "10.0.0.1:8080"]] {
            let hello = Hello(
                role: .router, cluster: 7, name: "router-1", addresses: addresses, version: "9.8",
                formatVersions: FormatVersionRange(lowest: 3, highest: 5))
            var writer = ByteWriter()
            hello.append(to: &writer)
            #expect(try decode(writer.bytes) == hello)
        }
    }

    /// The hello of release 0.1 has no format versions. It must decode, so that its sender is refused by name.
    @Test func theFirstReleaseSaysNothingOfLevels() throws {
        var writer = ByteWriter()
        Frame.append(.hello, to: &writer) {
            $0.write(Hello.Role.node.rawValue)
            $0.write(UInt64(7))
            $0.write(NodeID(1))
            $0.write(NodeID(2))
            $0.write("node-1")
            $0.write(list: [String]()) { $0.write($1) }
        }
        let hello = Hello(
            role: .node, cluster: 7, node: NodeID(1), expects: NodeID(2), name: "node-1",
            formatVersions: FormatVersionRange(lowest: 1, highest: 1))
        #expect(try decode(writer.bytes) == hello)
    }

    private func decode(_ frame: Bytes) throws -> Hello {
        try frame.withUnsafeBytes { buffer in
            let frame = try #require(try Frame.parse(buffer))
            var reader = ByteReader(frame.body)
            return try Hello(from: &reader, formatVersions: frame.levels)
        }
    }

    /// Optional fields come last, because a reader ignores what follows the fields that it knows.
    @Test func whatControllersSayOfLevelsStandsBehindTheRest() throws {
        func encoded(_ role: ControllerRole) -> Bytes {
            var writer = ByteWriter()
            role.encode(into: &writer)
            return writer.take()
        }
        var writer = ByteWriter()
        writer.write(true)
        writer.write("controller-1")
        writer.write("10.0.0.1:7300")
        var role = ControllerRole(
            isActive: true, activeController: "controller-1", address: "10.0.0.1:7300")
        #expect(encoded(role) == writer.bytes)
        role.formatVersions = .init(term: Term(7), finalized: .lowest)
        #expect(encoded(role).starts(with: writer.bytes))
        let decoded = try ByteReader.decode(encoded(role)) { (reader) throws(DatabaseError) in
            try ControllerRole(from: &reader)
        }
        #expect(decoded == role)
        role.wantsClientHeat = true
        for (bytes, takes) in [(encoded(role), true), (encoded(role).dropLast(), false)] {
            let read = try ByteReader.decode(bytes) { (reader) throws(DatabaseError) in
                try ControllerRole(from: &reader)
            }
            #expect(read.wantsClientHeat == takes && read.formatVersions == role.formatVersions)
            #expect(read.copyRate == nil)
        }
        let withoutLimit = encoded(role)
        for limit: UInt64 in [0, 4_096] {
            role.copyRate = limit
            #expect(encoded(role).starts(with: withoutLimit))
            let read = try? ByteReader.decode(encoded(role)) { (reader) throws(DatabaseError) in
                try ControllerRole(from: &reader)
            }
            #expect(read == (limit == 0 ? nil : role))
        }
        role.programLimits = .standard
        for copyRate: UInt64? in [nil, 4_096] {
            role.copyRate = copyRate
            let read = try ByteReader.decode(encoded(role)) { (reader) throws(DatabaseError) in
                try ControllerRole(from: &reader)
            }
            #expect(read == role)
        }
    }

    @Test func messagesComeBackAndCutsThrow() throws {
        let position = LogPosition(index: LogIndex(5), term: Term(2))
        let messages: [Message] = [
            .voteRequest(
                term: Term(3), lastPosition: position, isPreVote: true, leaseReleased: false),
            .voteResponse(
                term: Term(3), isPreVote: false, granted: true, retryAfter: .milliseconds(7)),
            .append(
                term: Term(3), previous: position,
                entries: [
                    LogEntry(term: Term(3), index: LogIndex(6), kind: .command, payload: [1, 2])
                ], commit: LogIndex(4)),
            .appendResponse(term: Term(3), accepted: true, match: LogIndex(6), hint: position),
            .heartbeat(
                term: Term(3), commit: LogIndex(4), sentAt: Instant(nanoseconds: 9), round: 2),
            .heartbeatResponse(
                term: Term(3), accepted: true, sentAt: Instant(nanoseconds: 9), round: 2,
                match: LogIndex(6)),
            .heartbeat(
                term: Term(3), commit: LogIndex(4), sentAt: Instant(nanoseconds: 9), round: 2,
                heard: 0),
            .heartbeatResponse(
                term: Term(3), accepted: true, sentAt: Instant(nanoseconds: 9), round: 2,
                match: LogIndex(6), stamp: .max),
            .heartbeat(
                term: Term(3), commit: LogIndex(4), sentAt: .origin, round: 2, isBrief: true),
            .heartbeat(
                term: Term(3), commit: LogIndex(4), sentAt: .origin, round: 2, heard: 0,
                isBrief: true),
            .timeoutNow(term: Term(3)),
            .retain(term: Term(3), above: LogIndex(7)),
            .sleep(term: Term(3)), .wake(term: Term(3)),
            .snapshotInstalled(term: Term(3), position: position),
        ]
        for message in messages {
            let envelope = PeerMessage(
                group: GroupID(1), from: ReplicaID(2), to: ReplicaID(3), message: message)
            var writer = ByteWriter()
            envelope.encode(into: &writer)
            let decode = { (bytes: Bytes) throws(DatabaseError) -> PeerMessage in
                try ByteReader.decode(bytes) { (reader) throws(DatabaseError) in
                    try PeerMessage(from: &reader)
                }
            }
            #expect(try decode(writer.bytes) == envelope)
            for count in 0..<writer.count {
                #expect(throws: DatabaseError.self) { try decode(Bytes(writer.bytes[..<count])) }
            }
        }
    }

    /// Random bytes never trap a decoder.
    @Test func randomBytesAreRefused() {
        for seed in 0..<3_000 as Range<UInt64> {
            var random = SeededRandom(seed: seed)
            let bytes = (0..<random.below(80)).map { _ in UInt8(random.below(12)) }
            bytes.withUnsafeBytes { buffer in
                var reader = ByteReader(buffer)
                _ = try? PeerMessage(from: &reader)
                reader = ByteReader(buffer)
                _ = try? Hello(from: &reader, formatVersions: nil)
                reader = ByteReader(buffer)
                _ = try? Response(from: &reader)
                _ = try? Frame.parse(buffer)
            }
        }
    }
}
