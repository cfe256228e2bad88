import KVBase

/// The consumer groups of a stream. Changes take effect when the stream is saved.
public struct StreamGroups {
    private let record: CollectionRecord

    init(_ record: CollectionRecord) { self.record = record }

    public func count() throws(DatabaseError) -> Int {
        record.secondaryCount == 0 ? 0 : try record.secondary.seek([GroupKeys.membersTag]).position
    }

    /// Returns the groups in the order of their names.
    public func all() throws(DatabaseError) -> Elements<ConsumerGroup> {
        Elements(record.secondary.entries(0..<(try count())), decode)
    }

    public func find(_ name: ByteSlice) throws(DatabaseError) -> ConsumerGroup? {
        guard name.count <= CollectionLimits.groupNameBytesMax else { return nil }
        let cursor = try record.secondary.seek(GroupKeys(name).group)
        return cursor.isMatch ? try decode(cursor.entry()) : nil
    }

    /// Adds a consumer group without consumers. Precondition: the stream has no group of this name.
    @discardableResult
    public func create(_ name: ByteSlice, _ progress: GroupProgress) throws(DatabaseError)
        -> ConsumerGroup
    {
        try CollectionLimits.check(groupName: name.count)
        var group = ConsumerGroup(name: name, progress: progress, in: record)
        try group.setProgress(progress)
        return group
    }

    /// Returns the group `name`. If it is missing, creates it to read from the beginning of the stream.
    public func findOrCreate(_ name: ByteSlice) throws(DatabaseError) -> ConsumerGroup {
        if let group = try find(name) { return group }
        return try create(name, GroupProgress(lastDeliveredID: .min, entriesRead: nil))
    }

    /// Removes a group with its consumers and pending entries. Returns false if it was missing.
    public func destroy(_ name: ByteSlice) throws(DatabaseError) -> Bool {
        guard let group = try find(name) else { return false }
        try group.remove()
        return true
    }

    private func decode(_ entry: CountedTree.Entry) throws(DatabaseError) -> ConsumerGroup {
        let decoded = try GroupRecord(entry)
        guard case .progress(let progress) = decoded.content else {
            throw .corruptCollection("its consumer groups are out of order")
        }
        return ConsumerGroup(name: decoded.group, progress: progress, in: record)
    }
}
