import CollectionCore
import KVBase

/// Derives how many entries a consumer group has read, from the counters of its stream. Deletions can make that
/// unknown, under the same conditions as in Redis 7.2.
struct StreamCounters {
    private let history: StoredStream.History
    private let added: Int64
    private let length: Int64
    /// The ID of the first entry; nil if the stream is empty.
    private let firstID: StreamID?

    init(_ stream: StoredStream) throws(DatabaseError) {
        history = stream.history
        added = Int64(clamping: history.entriesAdded)
        length = Int64(stream.count)
        firstID = try stream.entries((0..<stream.count).prefix(1)).next()?.id
    }

    /// Returns a group's progress after the delivery of the entry `id`, which is the next entry after
    /// `progress.lastDeliveredID`.
    func advancing(_ progress: GroupProgress, to id: StreamID) -> GroupProgress {
        var count = progress.entriesRead
        // Counting on is right only if no entry was trimmed or deleted before the group could read it.
        if let known = count, let firstID, progress.lastDeliveredID >= firstID,
            !hasDeletions(from: progress.lastDeliveredID)
        {
            count = known < .max ? known + 1 : nil
        } else if added > 0 {
            count = entriesAdded(through: id)
        }
        return GroupProgress(lastDeliveredID: id, entriesRead: count)
    }

    /// Whether XDEL has left a gap among the remaining entries, at `id` or later.
    private func hasDeletions(from id: StreamID) -> Bool {
        guard let firstID, history.greatestDeletedID != .min else { return false }
        return history.greatestDeletedID >= max(firstID, id)
    }

    /// Returns the number of entries ever added with IDs up to `id`; nil if that is unknown. It can be derived only at
    /// the two ends of the stream.
    private func entriesAdded(through id: StreamID) -> Int64? {
        guard id < history.lastID else { return id == history.lastID ? added : nil }
        guard let firstID else { return added }
        guard id <= firstID, !hasDeletions(from: .min) else { return nil }
        return max(0, added - length) + (id == firstID ? 1 : 0)
    }
}
