// The entries of a stream's second tree, which hold its consumer groups. Numbers are big-endian.
//
//     key                                              value
//     0 | group                                        last delivered ID 16 | entries read 8, or -1
//     1 | length 2 | group | 0 | consumer              seen time 8 | active time 8, or -1
//     1 | length 2 | group | 1 | ID 16                 delivery time 8 | delivery count 8 | consumer
//     1 | length 2 | group | 2 | length 2 | consumer | ID 16
//
// The last kind indexes the pending entries by consumer. The entries of each kind are adjacent, so the difference of two
// positions counts them. A consumer's active time is omitted if it equals the seen time, and below format version 8.

import KVBase

/// How far a consumer group has read its stream.
public struct GroupProgress: Hashable, Sendable {
    public var lastDeliveredID: StreamID
    /// The number of entries ever added to the stream up to `lastDeliveredID`. The count is never negative; nil if it
    /// is unknown.
    public var entriesRead: Int64?

    public init(lastDeliveredID: StreamID, entriesRead: Int64?) {
        self.lastDeliveredID = lastDeliveredID
        self.entriesRead = entriesRead
    }
}

public struct StreamConsumer: Hashable, Sendable {
    public var name: ByteSlice
    /// When the consumer last tried to read or claim entries.
    public var seenTime: Timestamp
    /// When an entry last became pending for the consumer; nil if none ever has.
    public var activeTime: Timestamp?

    public init(name: ByteSlice, seenTime: Timestamp, activeTime: Timestamp?) {
        self.name = name
        self.seenTime = seenTime
        self.activeTime = activeTime
    }
}

/// The record that a stream entry was delivered to a consumer and is not acknowledged yet. The stream entry itself may
/// have been deleted.
public struct PendingEntry: Hashable, Sendable {
    public var id: StreamID
    public var consumer: ByteSlice
    public var deliveryTime: Timestamp
    public var deliveryCount: Int64

    public init(id: StreamID, consumer: ByteSlice, deliveryTime: Timestamp, deliveryCount: Int64) {
        self.id = id
        self.consumer = consumer
        self.deliveryTime = deliveryTime
        self.deliveryCount = deliveryCount
    }
}

/// One decoded entry of the tree of consumer groups.
public struct GroupRecord: Hashable, Sendable {
    public enum Content: Hashable, Sendable {
        case progress(GroupProgress)
        case consumer(StreamConsumer)
        case pending(PendingEntry)
        /// An entry of the index by consumer, which says that the pending entry with this ID belongs to `consumer`.
        case assignment(consumer: ByteSlice, StreamID)
    }

    public let group: ByteSlice
    public let content: Content

    init(_ entry: CountedTree.Entry) throws(DatabaseError) {
        var (key, value) = (entry.key, entry.value)
        var invalid: DatabaseError { .corruptCollection("a consumer group has an invalid entry") }
        func name(_ bytes: ByteSlice) throws(DatabaseError) -> ByteSlice {
            guard bytes.count <= CollectionLimits.groupNameBytesMax else { throw invalid }
            return bytes
        }
        func takeName() throws(DatabaseError) -> ByteSlice {
            try name(key.take(key.take(2).reduce(0) { $0 << 8 | Int($1) }))
        }
        switch key.popFirst() {
        case GroupKeys.groupsTag:
            group = try name(key.take(key.count))
            let id = try StreamID(taking: &value)
            let count = Int64(bitPattern: try value.takeOrdered())
            content = .progress(
                GroupProgress(lastDeliveredID: id, entriesRead: count < 0 ? nil : count))
        case GroupKeys.membersTag:
            group = try takeName()
            switch key.popFirst().flatMap(GroupKeys.Section.init) {
            case .consumers:
                let seen = try value.takeOrdered()
                let active = value.isEmpty ? seen : try value.takeOrdered()
                content = .consumer(
                    StreamConsumer(
                        name: try name(key.take(key.count)),
                        seenTime: Timestamp(milliseconds: seen),
                        activeTime: active == .max ? nil : Timestamp(milliseconds: active)))
            case .pending:
                let time = Timestamp(milliseconds: try value.takeOrdered())
                let count = Int64(bitPattern: try value.takeOrdered())
                content = .pending(
                    PendingEntry(
                        id: try StreamID(taking: &key), consumer: try name(value.take(value.count)),
                        deliveryTime: time, deliveryCount: count))
            case .assignments:
                content = .assignment(consumer: try takeName(), try StreamID(taking: &key))
            case .end, nil: throw invalid
            }
        default: throw invalid
        }
        guard key.isEmpty, value.isEmpty else { throw invalid }
    }
}

/// Builds the keys of one consumer group. Names must not exceed `CollectionLimits.groupNameBytesMax`.
struct GroupKeys {
    enum Section: UInt8 {
        case consumers, pending, assignments
        /// An upper bound of the group's keys, which is never stored.
        case end
    }

    static let groupsTag: UInt8 = 0
    static let membersTag: UInt8 = 1

    /// The key of the entry that holds the group's `GroupProgress`.
    let group: ByteSlice
    private let prefix: ByteSlice

    init(_ name: ByteSlice) {
        group = [Self.groupsTag] + name
        prefix = [Self.membersTag] + Self.counted(name)
    }

    func start(of section: Section) -> ByteSlice { prefix + [section.rawValue] }
    func consumer(_ name: ByteSlice) -> ByteSlice { start(of: .consumers) + name }
    func pending(_ id: StreamID) -> ByteSlice { start(of: .pending) + id.key }

    func assignment(_ id: StreamID, to consumer: ByteSlice) -> ByteSlice {
        start(of: .assignments) + Self.counted(consumer) + id.key
    }

    private static func counted(_ name: ByteSlice) -> ByteSlice {
        [UInt8(name.count >> 8), UInt8(name.count & 0xFF)] + name
    }
}

extension GroupProgress {
    var stored: ByteSlice {
        lastDeliveredID.key + ByteSlice(ordered: UInt64(bitPattern: entriesRead ?? -1))
    }
}

extension StreamConsumer {
    func stored(at version: FormatVersion) -> ByteSlice {
        let seen = ByteSlice(ordered: seenTime.milliseconds)
        guard version >= .consumerActivity, activeTime != seenTime else { return seen }
        return seen + ByteSlice(ordered: activeTime?.milliseconds ?? .max)
    }
}

extension PendingEntry {
    var stored: ByteSlice {
        ByteSlice(
            ordered: deliveryTime.milliseconds,
            ByteSlice(ordered: UInt64(bitPattern: deliveryCount), consumer))
    }
}
