// Copies what is left of a damaged collection into an intact one.

import KVBase
import ValueCore

public struct SalvageProgress: Hashable, Sendable {
    /// The position in the source's trees at which the next `salvage` call continues; nil at the end.
    public var position: [UInt32]?
    /// The number of elements that the destination has now.
    public var count: Int
}

extension RecordStore {
    /// Copies the readable elements of the damaged collection `value`, stored at `source`, to the collection at
    /// `destination`, starting at `position`. Stops after about `elementsMax` elements or `bytesMax` bytes of pages.
    /// The TTLs of hash fields are copied, but not the key's TTL. Precondition: `value.kind.isCollection`, and the keys
    /// differ.
    public func salvage(
        _ value: NewValue, of source: Bytes, into destination: Bytes, from position: [UInt32],
        elementsMax: Int, bytesMax: Int
    ) throws(DatabaseError) -> SalvageProgress {
        var salvage = try CollectionSalvage(value, from: position)
        var (findings, byteCount) = ([CollectionSalvage.Finding](), 0)
        // The descent to `position` is no progress, so the limits do not end it.
        while salvage.position == position || (findings.count < elementsMax && byteCount < bytesMax)
        {
            let found = try salvage.step { (id) throws(DatabaseError) in
                let content = try page(id, of: source)
                byteCount += content?.count ?? Page.bytesMax
                return content
            }
            guard let found else { break }
            findings += found
        }
        let writer = SalvageWriter(store: self, key: destination, findings: findings)
        return SalvageProgress(
            position: salvage.position,
            count: try writer.write(like: CollectionHeader(value), isLast: salvage.position == nil))
    }
}

/// Adds the elements salvaged from a damaged collection to the collection at `key`. The write methods return that
/// collection's new element count.
private struct SalvageWriter {
    let store: any RecordStore
    let key: Bytes
    let findings: [CollectionSalvage.Finding]

    func write(like source: CollectionHeader, isLast: Bool) throws(DatabaseError) -> Int {
        switch source.kind {
        case .list: try writeList()
        case .set: try writeSet()
        case .sortedSet: try writeSortedSet()
        case .pagedHash: try writeHash(isVersioned: !source.attributes.isEmpty)
        case .stream:
            try writeStream(
                history: isLast ? try? StoredStream.History(attributes: source.attributes) : nil)
        case .string, .hash, .table, .page: throw .wrongKind
        }
    }

    private func writeList() throws(DatabaseError) -> Int {
        let list = try StoredList(key, in: store)
        for case .listElement(let element) in findings.map(\.element) {
            try list.insert(element, at: list.count)
        }
        try list.save()
        return list.count
    }

    private func writeSet() throws(DatabaseError) -> Int {
        let set = try StoredSet(key, in: store)
        for case .member(let member) in findings.map(\.element) { try set.insert(member) }
        try set.save()
        return set.count
    }

    private func writeSortedSet() throws(DatabaseError) -> Int {
        let set = try StoredSortedSet(key, in: store)
        for finding in findings {
            guard case .scoredMember(let scored) = finding.element else { continue }
            try set.update(scored.member) { old in
                finding.isFallback && old != nil ? nil : scored.score
            }
        }
        try set.save()
        return set.count
    }

    private func writeHash(isVersioned: Bool) throws(DatabaseError) -> Int {
        var opened: PagedHash?
        if let value = try store.value(of: key) {
            if value.kind == .pagedHash { opened = try PagedHash(value, key: key, in: store) }
        } else if findings.isEmpty {
            return 0
        } else {
            opened = try PagedHash(converting: nil, key: key, in: store, isVersioned: isVersioned)
        }
        guard var hash = opened else { throw .wrongKind }
        for finding in findings {
            guard case .field(let field) = finding.element, field.deadline >= store.now else {
                continue
            }
            if finding.isFallback, try hash.field(field.name) != nil { continue }
            try hash.put(field)
        }
        let count = try hash.count()
        try hash.save()
        return count
    }

    /// Adds the salvaged stream entries and consumer groups, and returns the new entry count. `history` is the damaged
    /// stream's metadata, and keeps new entries from reusing the IDs of lost ones.
    private func writeStream(history: StoredStream.History?) throws(DatabaseError) -> Int {
        var stream = try StoredStream(key, in: store)
        for case .streamEntry(let entry) in findings.map(\.element)
        where entry.id > stream.history.lastID {
            try stream.append(entry.items, as: entry.id)
        }
        for finding in findings {
            guard case .groupRecord(let record) = finding.element else { continue }
            try write(record, isFallback: finding.isFallback, to: stream.groups)
        }
        if let history, history.lastID >= stream.history.lastID { stream.history = history }
        try stream.save()
        return stream.count
    }

    /// Adds one salvaged record of a consumer group. Lost state gets defaults that deliver entries again rather than
    /// never: a group without its progress starts at the beginning, and a pending entry found only in the index counts
    /// as idle since 1970.
    private func write(_ record: GroupRecord, isFallback: Bool, to groups: StreamGroups)
        throws(DatabaseError)
    {
        let isKnown = try groups.find(record.group) != nil
        var group = try groups.findOrCreate(record.group)
        switch record.content {
        case .progress(let progress):
            if !(isFallback && isKnown) { try group.setProgress(progress) }
        case .consumer(let consumer):
            if isFallback, try group.hasConsumer(consumer.name) { return }
            try group.set(consumer)
        case .pending(let entry):
            if isFallback, try group.pending(entry.id) != nil { return }
            try group.restore(entry)
        case .assignment(let consumer, let id):
            guard try group.pending(id) == nil else { return }
            try group.restore(
                PendingEntry(
                    id: id, consumer: consumer, deliveryTime: Timestamp(milliseconds: 0),
                    deliveryCount: 1))
        }
    }
}
