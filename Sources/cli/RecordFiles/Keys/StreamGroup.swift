import KVBase

/// A consumer group of a stream, or a part of a large one. Every part has the group's name and position, and some of
/// its consumers and pending entries. Times are Unix milliseconds.
public struct StreamGroup: Hashable, Sendable {
    public struct Consumer: Hashable, Sendable {
        public var name: Bytes
        public var seenTime: UInt64

        public init(name: Bytes, seenTime: UInt64) {
            self.name = name
            self.seenTime = seenTime
        }
    }

    public struct Pending: Hashable, Sendable {
        public var id: StreamItem.ID
        public var consumer: Bytes
        public var deliveryTime: UInt64
        public var deliveryCount: UInt64

        public init(id: StreamItem.ID, consumer: Bytes, deliveryTime: UInt64, deliveryCount: UInt64)
        {
            self.id = id
            self.consumer = consumer
            self.deliveryTime = deliveryTime
            self.deliveryCount = deliveryCount
        }
    }

    /// The command that writes a group, in lowercase as COMMAND LIST has it.
    public static let commandName = "kv.xrestore"

    public var name: Bytes
    public var lastDeliveredID: StreamItem.ID
    /// The `entries-read` of XINFO GROUPS; nil if it is unknown.
    public var entriesRead: UInt64?
    public var consumers: [Consumer]
    public var pending: [Pending]

    public init(
        name: Bytes, lastDeliveredID: StreamItem.ID, entriesRead: UInt64?,
        consumers: [Consumer] = [], pending: [Pending] = []
    ) {
        self.name = name
        self.lastDeliveredID = lastDeliveredID
        self.entriesRead = entriesRead
        self.consumers = consumers
        self.pending = pending
    }

    /// The number of records: one for the group itself, and one for each consumer and pending entry.
    public var count: Int { 1 + consumers.count + pending.count }

    /// The names of the group and its consumers, with repeats.
    var names: [Bytes] { [name] + consumers.map(\.name) + pending.map(\.consumer) }

    /// This group, split into parts of at most `CollectionWrites.chunkElementsMax` consumers or pending entries. A
    /// group within that limit stays whole; otherwise consumers and pending entries go into separate parts.
    public var parts: [StreamGroup] {
        let size = CollectionWrites.chunkElementsMax
        guard consumers.count + pending.count > size else { return [self] }
        let empty = StreamGroup(
            name: name, lastDeliveredID: lastDeliveredID, entriesRead: entriesRead)
        func divide<Element>(_ list: WritableKeyPath<StreamGroup, [Element]>) -> [StreamGroup] {
            stride(from: 0, to: self[keyPath: list].count, by: size).map { start in
                var part = empty
                part[keyPath: list] = Array(self[keyPath: list][start...].prefix(size))
                return part
            }
        }
        return divide(\.consumers) + divide(\.pending)
    }

    /// Returns the idempotent KV.XRESTORE command that writes this group, or part of a group, to the stream `key`. It
    /// creates the stream and the group if they are missing.
    func command(for key: Bytes) -> [Bytes] {
        func word(_ value: some CustomStringConvertible) -> Bytes { Bytes(value.description.utf8) }
        func number(_ value: UInt64) -> Bytes { word(Int64(clamping: value)) }
        var words = [word(Self.commandName), key, name, word(lastDeliveredID)]
        words.append(entriesRead.map(number) ?? word(-1))
        for consumer in consumers {
            words += [word("CONSUMER"), consumer.name, number(consumer.seenTime)]
        }
        for entry in pending {
            words += [word("PENDING"), word(entry.id), entry.consumer]
            words += [number(entry.deliveryTime), number(entry.deliveryCount)]
        }
        return words
    }
}
