import KVBase

/// One consumer group of a stream: its consumers and pending entries. Changes take effect when the stream is saved.
/// Each lookup, count and change costs a few B+ tree descents, however many entries are pending.
public struct ConsumerGroup {
    /// The milliseconds by which a consumer's seen time may lag, so that polling does not rewrite the stream each time.
    private static let seenTimeResolution: UInt64 = 1_000

    public let name: ByteSlice
    public private(set) var progress: GroupProgress
    private let tree: CountedTree
    private let keys: GroupKeys
    private let formatVersion: FormatVersion

    init(name: ByteSlice, progress: GroupProgress, in record: CollectionRecord) {
        self.name = name
        self.progress = progress
        (tree, formatVersion) = (record.secondary, record.store.formatVersion)
        keys = GroupKeys(name)
    }

    public mutating func setProgress(_ progress: GroupProgress) throws(DatabaseError) {
        self.progress = progress
        try tree.put(progress.stored, at: keys.group)
    }

    /// Removes the group with its consumers and pending entries. Leaf pages that hold nothing else are freed without
    /// being read.
    func remove() throws(DatabaseError) {
        try tree.remove(positions(from: .consumers, to: .end))
        try tree.remove(existing: keys.group)
    }

    // MARK: Consumers

    public func consumerCount() throws(DatabaseError) -> Int {
        try positions(from: .consumers, to: .pending).count
    }

    /// Returns the consumers in the order of their names.
    public func consumers() throws(DatabaseError) -> Elements<StreamConsumer> {
        Elements(tree.entries(try positions(from: .consumers, to: .pending)), Self.decodeConsumer)
    }

    public func consumer(_ name: ByteSlice) throws(DatabaseError) -> StreamConsumer? {
        let cursor = try tree.seek(keys.consumer(name))
        return cursor.isMatch ? try Self.decodeConsumer(cursor.entry()) : nil
    }

    public func hasConsumer(_ name: ByteSlice) throws(DatabaseError) -> Bool {
        try tree.seek(keys.consumer(name)).isMatch
    }

    /// Adds or replaces a consumer.
    public func set(_ consumer: StreamConsumer) throws(DatabaseError) {
        try CollectionLimits.check(groupName: consumer.name.count)
        try tree.put(consumer.stored(at: formatVersion), at: keys.consumer(consumer.name))
    }

    /// Records that an entry has become pending for a consumer, and creates the consumer if it is missing.
    public func recordActivity(of name: ByteSlice, at time: Timestamp) throws(DatabaseError) {
        try set(StreamConsumer(name: name, seenTime: time, activeTime: time))
    }

    /// Records that a consumer has tried to read or claim entries, and creates the consumer if it is missing. Writes
    /// nothing within `seenTimeResolution` of the recorded time.
    public func recordAttempt(of name: ByteSlice, at time: Timestamp) throws(DatabaseError) {
        let known = try consumer(name)
        if let known, time.milliseconds < known.seenTime.milliseconds + Self.seenTimeResolution {
            return
        }
        try set(StreamConsumer(name: name, seenTime: time, activeTime: known?.activeTime))
    }

    /// Removes a consumer with its pending entries. Returns the number of pending entries removed; 0 if there is no
    /// such consumer.
    public func remove(consumer name: ByteSlice) throws(DatabaseError) -> Int {
        guard try hasConsumer(name) else { return 0 }
        let assigned = try positions(of: .min ... .max, assignedTo: name)
        let ids = try assignments(at: assigned).all()
        try tree.remove(assigned)
        for id in ids { try tree.remove(existing: keys.pending(id)) }
        try tree.remove(existing: keys.consumer(name))
        return ids.count
    }

    // MARK: Pending entries

    /// The number of pending entries of the group, or of one consumer.
    public func pendingCount(of consumer: ByteSlice? = nil) throws(DatabaseError) -> Int {
        try positions(of: .min ... .max, assignedTo: consumer).count
    }

    /// Returns the pending entries of the group, or of one consumer, in the order of their IDs.
    public func pending(
        in ids: ClosedRange<StreamID> = .min ... .max, of consumer: ByteSlice? = nil,
        reversed: Bool = false
    ) throws(DatabaseError) -> Elements<PendingEntry> {
        let range = try positions(of: ids, assignedTo: consumer)
        guard consumer != nil else {
            return Elements(tree.entries(range, reversed: reversed), Self.decodePending)
        }
        let assigned = assignments(at: range, reversed: reversed)
        return Elements { () throws(DatabaseError) in
            guard let id = try assigned.next() else { return nil }
            guard let entry = try pending(id) else { throw Self.misplaced }
            return entry
        }
    }

    public func pending(_ id: StreamID) throws(DatabaseError) -> PendingEntry? {
        let cursor = try tree.seek(keys.pending(id))
        return cursor.isMatch ? try Self.decodePending(cursor.entry()) : nil
    }

    /// Adds or replaces a pending entry. Precondition: its consumer exists.
    public func setPending(_ entry: PendingEntry) throws(DatabaseError) {
        let key = keys.pending(entry.id)
        let replaced = try tree.put(entry.stored, at: key).map { (value) throws(DatabaseError) in
            try Self.decodePending(CountedTree.Entry(key: key, value: value))
        }
        guard replaced?.consumer != entry.consumer else { return }
        if let replaced {
            try tree.remove(existing: keys.assignment(entry.id, to: replaced.consumer))
        }
        try tree.put([], at: keys.assignment(entry.id, to: entry.consumer))
    }

    /// Adds or replaces a pending entry, and creates its consumer if that is missing.
    public func restore(_ entry: PendingEntry) throws(DatabaseError) {
        if try !hasConsumer(entry.consumer) {
            try recordActivity(of: entry.consumer, at: entry.deliveryTime)
        }
        try setPending(entry)
    }

    /// Removes the pending entry `id` and its entry in the index by consumer. Returns false if `id` was not pending.
    @discardableResult
    public func removePending(_ id: StreamID) throws(DatabaseError) -> Bool {
        let cursor = try tree.seek(keys.pending(id))
        guard cursor.isMatch else { return false }
        let assignment = keys.assignment(id, to: try Self.decodePending(cursor.entry()).consumer)
        try tree.remove(at: cursor.position)
        try tree.remove(existing: assignment)
        return true
    }

    // MARK: Positions

    private static let misplaced = DatabaseError.corruptCollection(
        "the entries of a consumer group disagree")

    private static func decodeConsumer(_ entry: CountedTree.Entry) throws(DatabaseError)
        -> StreamConsumer
    {
        guard case .consumer(let consumer) = try GroupRecord(entry).content else { throw misplaced }
        return consumer
    }

    private static func decodePending(_ entry: CountedTree.Entry) throws(DatabaseError)
        -> PendingEntry
    {
        guard case .pending(let pending) = try GroupRecord(entry).content else { throw misplaced }
        return pending
    }

    private func assignments(at range: Range<Int>, reversed: Bool = false) -> Elements<StreamID> {
        Elements(tree.entries(range, reversed: reversed)) { (entry) throws(DatabaseError) in
            guard case .assignment(_, let id) = try GroupRecord(entry).content else {
                throw Self.misplaced
            }
            return id
        }
    }

    private func positions(from first: GroupKeys.Section, to end: GroupKeys.Section)
        throws(DatabaseError) -> Range<Int>
    {
        try positions(from: keys.start(of: first), through: keys.start(of: end), isInclusive: false)
    }

    /// Returns the positions in the tree of the pending entries with these IDs or, if `consumer` is given, of that
    /// consumer's index entries for them.
    private func positions(of ids: ClosedRange<StreamID>, assignedTo consumer: ByteSlice?)
        throws(DatabaseError) -> Range<Int>
    {
        guard consumer?.count ?? 0 <= CollectionLimits.groupNameBytesMax else { return 0..<0 }
        func key(_ id: StreamID) -> ByteSlice {
            consumer.map { keys.assignment(id, to: $0) } ?? keys.pending(id)
        }
        return try positions(
            from: key(ids.lowerBound), through: key(ids.upperBound), isInclusive: true)
    }

    private func positions(from first: ByteSlice, through last: ByteSlice, isInclusive: Bool)
        throws(DatabaseError) -> Range<Int>
    {
        let (start, end) = (try tree.seek(first).position, try tree.seek(last))
        guard start <= end.position else { throw Self.misplaced }
        return start..<end.position + (isInclusive && end.isMatch ? 1 : 0)
    }
}

extension CountedTree {
    /// Sets the value of `key`, and returns its previous value; nil if the key is new. Setting an equal value changes
    /// no page.
    @discardableResult
    fileprivate func put(_ value: ByteSlice, at key: ByteSlice) throws(DatabaseError) -> ByteSlice?
    {
        let cursor = try seek(key)
        guard cursor.isMatch else {
            try insert(key: key, value: value, at: cursor)
            return nil
        }
        // A slice would share the page's memory, and make the change copy it.
        let old = ByteSlice(Bytes(try cursor.entry().value))
        if old != value { try setValue(value, at: cursor) }
        return old
    }
}
