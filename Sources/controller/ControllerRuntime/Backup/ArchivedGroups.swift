import CollectionCore
import KVBase
import RecordFiles

/// Reads the stored consumer groups of a stream for a key file, splitting a large group into several `StreamGroup`s.
struct ArchivedGroups {
    private struct OpenGroup {
        let header: StreamGroup
        let consumers: Elements<StreamConsumer>
        let pending: Elements<PendingEntry>
    }

    private let groups: Elements<ConsumerGroup>
    private var open: OpenGroup?

    init(_ groups: StreamGroups) throws(DatabaseError) { self.groups = try groups.all() }

    /// Returns the next consumer group, or the next part of a group that is too large for one. Nil after the last
    /// group.
    mutating func next() throws(DatabaseError) -> StreamGroup? {
        if open == nil { open = try openNext() }
        guard let group = open.take() else { return nil }
        var part = group.header
        var hasRoom: Bool { part.count < CollectionWrites.chunkElementsMax }
        while hasRoom, let consumer = try group.consumers.next() {
            part.consumers.append(
                StreamGroup.Consumer(
                    name: Bytes(consumer.name), seenTime: consumer.seenTime.milliseconds))
        }
        while hasRoom, let entry = try group.pending.next() {
            part.pending.append(
                StreamGroup.Pending(
                    id: StreamItem.ID(entry.id), consumer: Bytes(entry.consumer),
                    deliveryTime: entry.deliveryTime.milliseconds,
                    deliveryCount: UInt64(clamping: entry.deliveryCount)))
        }
        if !hasRoom { open = group }
        return part
    }

    private func openNext() throws(DatabaseError) -> OpenGroup? {
        guard let group = try groups.next() else { return nil }
        return OpenGroup(
            header: StreamGroup(
                name: Bytes(group.name),
                lastDeliveredID: StreamItem.ID(group.progress.lastDeliveredID),
                entriesRead: group.progress.entriesRead.map { UInt64($0) }),
            consumers: try group.consumers(), pending: try group.pending())
    }
}

extension StreamItem.ID {
    init(_ id: StreamID) { self.init(id.milliseconds, id.sequence) }
}
