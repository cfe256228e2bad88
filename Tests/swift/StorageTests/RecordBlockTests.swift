// The encoding of record blocks, and what their reader refuses.

import Checksum
import KVBase
import StorageAPI
import Testing

extension RecordBlock {
    init(_ records: [(Bytes, Bytes?)]) {
        self.init()
        for (key, value) in records {
            key.withUnsafeBytes { key in
                guard let value else { return append(key: key, value: nil) }
                value.withUnsafeBytes { append(key: key, value: $0) }
            }
        }
    }
}

@Suite struct RecordBlockTests {
    private let block = RecordBlock([([], [7]), ([1], nil), ([1, 0], [])])

    private func seal(_ body: Bytes) -> Bytes {
        body + withUnsafeBytes(of: crc32c(body).littleEndian) { Bytes($0) }
    }

    private func expectRefused(_ sealed: Bytes, because reason: String) {
        let error = #expect(throws: DatabaseError.self) { try RecordBlock(sealed: sealed) }
        #expect(error?.code == .malformed)
        #expect(error?.message.contains(reason) == true)
    }

    @Test func recordsSurviveSealing() throws {
        let sealed = block.sealed()
        let body: Bytes = [
            0, 0, 0, 0, 1, 0, 0, 0, 7,
            1, 0, 0, 0, 255, 255, 255, 255, 1,
            2, 0, 0, 0, 0, 0, 0, 0, 1, 0,
        ]
        #expect(sealed == seal(body))
        let read = try RecordBlock(sealed: sealed)
        var values: [Bytes?] = []
        func collect(_ key: UnsafeRawBufferPointer, _ value: UnsafeRawBufferPointer?) {
            values.append(value.map { Bytes($0) })
        }
        read.forEach(collect)
        #expect(values == [[7], nil, []])
        #expect(read.count == 3)
        #expect(read.byteCount == 4)
        #expect(read.firstKey == [])
        #expect(read.lastKey == [1, 0])
        let empty = try RecordBlock(sealed: RecordBlock().sealed())
        #expect(empty.lastKey == nil)
    }

    @Test func damageIsDetected() {
        let sealed = block.sealed()
        for index in sealed.indices {
            var damaged = sealed
            damaged[index] ^= 1
            expectRefused(damaged, because: "checksum")
        }
        for count in [0, 3, sealed.count - 1] {
            expectRefused(Bytes(sealed.prefix(count)), because: "checksum")
        }
    }

    @Test func aRightChecksumDoesNotExcuseWrongContent() {
        expectRefused(seal([1, 0, 0]), because: "truncated")
        expectRefused(seal([1, 0, 0, 0, 1, 0, 0, 0, 9]), because: "truncated")
        expectRefused(RecordBlock([([2], []), ([1], [])]).sealed(), because: "not sorted")
        expectRefused(RecordBlock([([1], []), ([1], [])]).sealed(), because: "not sorted")
        let long = Bytes(repeating: 1, count: Limits.keyBytesMax + 65)
        expectRefused(RecordBlock([(long, [])]).sealed(), because: "has a key of")
    }
}
