// The primary tree of a set, sorted set or hash. Key: hash of the member 4, big-endian | member.
//
// Ordering by hash lets a number identify a position in the tree, as the cursors of SSCAN require.

import KVBase

/// What one call of SSCAN, HSCAN or ZSCAN found.
public struct ScanPage<Element> {
    public var elements: [Element] = []
    /// The cursor to pass to the next call; 0 if the scan is complete.
    public var cursor: UInt64 = 0
}

struct MemberTree<Element> {
    /// Decodes an entry. Returning nil hides the element.
    typealias Decoder = (_ member: ByteSlice, _ value: ByteSlice) throws(DatabaseError) -> Element?

    private let record: CollectionRecord
    private let decoder: Decoder

    init(_ record: CollectionRecord, _ decoder: @escaping Decoder) {
        self.record = record
        self.decoder = decoder
    }

    func all() -> Elements<Element> { Elements(record.primary.entries(), decode) }

    /// Returns about `count` elements, starting at the member hash `cursor`, or all elements of a small collection. A
    /// result never separates members with equal hashes, so an element that exists throughout a scan is returned
    /// exactly once.
    func scan(from cursor: UInt64, count: Int) throws(DatabaseError) -> ScanPage<Element> {
        let tree = record.primary
        guard record.pages.count > 0, tree.count > CollectionLimits.wholeScanElementsMax else {
            return ScanPage(elements: try all().all())
        }
        guard let first = UInt32(exactly: cursor) else {
            throw DatabaseError(.invalidRequest, "invalid cursor: start again from 0")
        }
        var entries = tree.entries(try tree.seek(MemberKey.start(of: first)).position..<tree.count)
        var page = ScanPage<Element>()
        var (visited, byteCount, lastHash) = (0, 0, first)
        while let entry = try entries.next() {
            let hash = try MemberKey.hash(in: entry.key)
            if hash != lastHash, visited >= count || byteCount >= Limits.listPageBytesMax {
                page.cursor = UInt64(hash)
                break
            }
            if let element = try decode(entry) { page.elements.append(element) }
            (visited, lastHash) = (visited + 1, hash)
            byteCount += entry.key.count + entry.value.count
        }
        return page
    }

    /// Returns elements in uniformly random order. With `repeats` the sequence never ends, so the tree must have at
    /// least one element that the decoder does not hide.
    func draws(repeats: Bool) -> Elements<Element> {
        let (tree, store) = (record.primary, record.store)
        // A Fisher-Yates shuffle of the positions, which stores only those that it has moved.
        var undrawn = tree.count
        var moved: [Int: Int] = [:]
        return Elements { () throws(DatabaseError) in
            while undrawn > 0 {
                let index = Int(store.nextRandom() % UInt64(undrawn))
                let position = moved[index] ?? index
                if !repeats {
                    undrawn -= 1
                    moved[index] = moved[undrawn] ?? undrawn
                }
                let entry = try tree.seek(position: position).entry()
                if let element = try decode(entry) { return element }
            }
            return nil
        }
    }

    private func decode(_ entry: CountedTree.Entry) throws(DatabaseError) -> Element? {
        var member = entry.key
        _ = try member.take(MemberKey.hashBytes)
        return try decoder(member, entry.value)
    }
}

enum MemberKey {
    static let hashBytes = 4

    static func of(_ member: ByteSlice) -> ByteSlice {
        let hash = member.withUnsafeBytes { UInt32(stableHash($0) >> 32) }
        return start(of: hash, member)
    }

    fileprivate static func start(of hash: UInt32, _ member: ByteSlice = []) -> ByteSlice {
        var writer = ByteWriter(reserving: hashBytes + member.count)
        writer.writeRaw(bytesOf: hash.bigEndian)
        writer.writeRaw(member)
        return writer.take()[...]
    }

    fileprivate static func hash(in key: ByteSlice) throws(DatabaseError) -> UInt32 {
        var key = key
        return try key.take(hashBytes).reduce(0) { $0 << 8 | UInt32($1) }
    }
}
