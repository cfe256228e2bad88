// Translates an engine's arguments and results between logical and physical keys.

import KVBase
import NodeCore
import StorageAPI

extension StoreMap {
    // MARK: Reads

    @inline(__always)
    func withPhysicalKey<R>(
        _ key: UnsafeRawBufferPointer, _ body: (UnsafeRawBufferPointer) -> R
    ) -> R {
        guard let store = physicalStore(of: key) else { return body(key) }
        return Self.withKey(key, in: store, body)
    }

    @inline(__always)
    func get<R>(
        _ key: UnsafeRawBufferPointer, from reader: any EngineReader,
        _ body: (UnsafeRawBufferPointer?) -> R
    ) throws(DatabaseError) -> R {
        guard !isEmpty, let store = physicalStore(of: key) else { return try reader.get(key, body) }
        return try Self.get(key, in: store, from: reader, body)
    }

    /// Reads `key` from the physical store `store`. It is not inlined, because every read would then look up the type
    /// metadata of its `Result`.
    @inline(never)
    private static func get<R>(
        _ key: UnsafeRawBufferPointer, in store: StoreID, from reader: any EngineReader,
        _ body: (UnsafeRawBufferPointer?) -> R
    ) throws(DatabaseError) -> R {
        try withKey(key, in: store) { physical -> Result<R, DatabaseError> in
            do throws(DatabaseError) {
                return .success(try reader.get(physical, body))
            } catch {
                return .failure(error)
            }
        }.get()
    }

    /// Scans a range of logical keys, and passes logical keys to `body`. With `deletedMax`, stops after skipping that
    /// many deleted records within one physically contiguous part of the range, and returns the key after which to
    /// continue. Otherwise returns nil.
    func scan(
        _ reader: any EngineReader, from: UnsafeRawBufferPointer, to: UnsafeRawBufferPointer?,
        passing deletedMax: Int?,
        _ body: (_ key: UnsafeRawBufferPointer, _ value: UnsafeRawBufferPointer) -> Bool
    ) throws(DatabaseError) -> Bytes? {
        guard remaps(from: from, to: to) else {
            if let deletedMax {
                return try reader.scan(from: from, to: to, passing: deletedMax, body)
            }
            try reader.scan(from: from, to: to, body)
            return nil
        }
        var wantsMore = true
        for piece in pieces(of: KeyRange(start: Bytes(from), end: to.map { Bytes($0) }))
        where wantsMore {
            let logical =
                piece.store == nil ? nil : piece.logical.start.withUnsafeBytes(StorageLayout.store)
            func visit(_ key: UnsafeRawBufferPointer, _ value: UnsafeRawBufferPointer) -> Bool {
                if let logical {
                    wantsMore = Self.withKey(key, in: logical) { body($0, value) }
                } else {
                    wantsMore = body(key, value)
                }
                return wantsMore
            }
            guard let deletedMax else {
                try reader.scan(piece.physical, visit)
                continue
            }
            if let stop = try reader.scan(piece.physical, passing: deletedMax, visit) {
                guard let logical else { return stop }
                return stop.withUnsafeBytes { Self.withKey($0, in: logical) { Bytes($0) } }
            }
        }
        return nil
    }

    func translate(_ wanted: WantedKeys) -> WantedKeys {
        var physical = WantedKeys()
        for index in 0..<wanted.count {
            wanted.withKey(at: index) { key in withPhysicalKey(key) { physical.add($0) } }
        }
        physical.endPart()
        return physical
    }

    // MARK: Writes

    /// Returns whether any key of the batch may need translation to a physical key. If not, the batch can be applied as
    /// it is.
    func mayRemap(_ batch: EngineBatch) -> Bool {
        guard !isEmpty else { return false }
        var found = false
        batch.forEachOperation { operation in
            switch operation {
            case .put(let key, _), .delete(let key): found = found || mayRemap(key)
            case .deleteRange(let from, let to): found = found || remaps(from: from, to: to)
            }
        }
        return found
    }

    /// Replaces the content of `physical` with the operations of `batch`, translated to physical keys.
    func translate(_ batch: EngineBatch, into physical: inout EngineBatch) {
        physical.removeAll()
        batch.forEachOperation { operation in
            switch operation {
            case .put(let key, let value):
                withPhysicalKey(key) { physical.put(key: $0, value: value) }
            case .delete(let key): withPhysicalKey(key) { physical.delete(key: $0) }
            case .deleteRange(let from, let to):
                for piece in pieces(of: KeyRange(start: Bytes(from), end: Bytes(to))) {
                    physical.delete(piece.physical)
                }
            }
        }
    }

    /// Translates a slice to physical keys, splitting it into one slice per physically contiguous part that has
    /// records, in logical order. The first result clears all the ranges in `slice.cleared`. Precondition: the slice's
    /// prefix includes the store ID.
    func translate(_ slice: Slice) -> [Slice] {
        guard !isEmpty else { return [slice] }
        var cleared = slice.cleared.flatMap { pieces(of: $0).map(\.physical) }
        let parts = slice.span.map { pieces(of: $0) } ?? []
        guard !parts.isEmpty else {
            return [Slice(prefix: slice.prefix, cleared: cleared, blocks: slice.blocks)]
        }
        return parts.compactMap { piece in
            let blocks = parts.count == 1 ? slice.blocks : slice.blocks(in: piece.logical)
            let prefix = slice.prefix.withUnsafeBytes { prefix in
                piece.store.map { Self.withKey(prefix, in: $0) { Bytes($0) } } ?? slice.prefix
            }
            let part = Slice(
                prefix: prefix, cleared: Swift.exchange(&cleared, with: []), blocks: blocks)
            return part.blocks.isEmpty && part.cleared.isEmpty ? nil : part
        }
    }

    /// Calls `body` with a copy of the key that has another store ID.
    @inline(__always)
    private static func withKey<R>(
        _ key: UnsafeRawBufferPointer, in store: StoreID, _ body: (UnsafeRawBufferPointer) -> R
    ) -> R {
        withUnsafeTemporaryAllocation(byteCount: key.count, alignment: 4) { buffer in
            let copy = UnsafeMutableRawBufferPointer(rebasing: buffer[..<key.count])
            copy.copyMemory(from: key)
            copy.storeBytes(of: store.rawValue.bigEndian, as: UInt32.self)
            return body(UnsafeRawBufferPointer(copy))
        }
    }
}

extension Slice {
    fileprivate func blocks(in range: KeyRange) -> [RecordBlock] {
        // Every key within the span has the prefix.
        let keys = KeyRange(
            start: Bytes(range.start.dropFirst(prefix.count)),
            end: range.end.map { Bytes($0.dropFirst(prefix.count)) })
        return blocks.compactMap { block in
            guard let first = block.firstKey, let last = block.lastKey,
                keys.overlaps(KeyRange(start: first, end: last + [0]))
            else { return nil }
            if keys.contains(first), keys.contains(last) { return block }
            var part = RecordBlock()
            // swift-format-ignore: ReplaceForEachWithForLoop
            block.forEach { key, value in
                if keys.contains(key) { part.append(key: key, value: value) }
            }
            return part
        }
    }
}
