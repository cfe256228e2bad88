import KVBase
import StorageAPI
import Testing

/// Batches that stay in their buffer for another thread.
@Suite struct KeptBatchesTests {
    private func text(_ operation: EngineOperation) -> String {
        func text(_ bytes: UnsafeRawBufferPointer) -> String {
            String(decoding: bytes, as: UTF8.self)
        }
        return switch operation {
        case .put(let key, let value): "\(text(key))=\(text(value))"
        case .delete(let key): "-\(text(key))"
        case .deleteRange(let from, let to): "\(text(from))..<\(text(to))"
        }
    }

    @Test func whatIsKeptIsNoPartOfLaterBatches() {
        var batch = EngineBatch()
        func put(_ key: String, _ value: String) {
            Bytes(key.utf8).withUnsafeBytes { key in
                Bytes(value.utf8).withUnsafeBytes { batch.put(key: key, value: $0) }
            }
        }
        func operations() -> [String] {
            var found: [String] = []
            batch.forEachOperation { found.append(text($0)) }
            return found
        }
        put("a", "1")
        let deletion = batch.byteCount
        Bytes("b".utf8).withUnsafeBytes { batch.delete(key: $0) }
        let first = batch.retainOperations()
        #expect(batch.isEmpty && batch.byteCount == 0 && operations().isEmpty)

        // Dropped, as one that an engine has refused.
        put("c", "2")
        batch.removeAll()
        #expect(batch.isEmpty && operations().isEmpty)

        put("d", "3")
        let (count, byteCount) = (batch.count, batch.byteCount)
        put("e", "4")
        batch.cut(toCount: count, byteCount: byteCount)
        #expect(operations() == ["d=3"])
        let value = batch.withValue(ofPutAt: 0) { Bytes($0) }
        #expect(value == Bytes("3".utf8))
        let second = batch.retainOperations()
        put("f", "5")

        let kept = batch.removeRetained()
        #expect(kept.withOperation(at: first, text) == "a=1")
        #expect(kept.withOperation(at: first + deletion, text) == "-b")
        #expect(kept.withOperation(at: second, text) == "d=3")
        #expect(kept.byteCount == second + byteCount)
        #expect(batch.isEmpty && batch.retainedByteCount == 0)
        put("g", "6")
        #expect(operations() == ["g=6"])
        #expect(kept.withOperation(at: first, text) == "a=1")
    }
}
