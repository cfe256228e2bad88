import KVBase

/// Copies the merged records of some sources to a joining owner. It verifies nothing and does not
/// repair the sources; the comparison that follows finds later writes and other differences.
struct RangeCopy {
    let sources: [ReplicaID]
    /// The range that the joining owner has yet to receive; nil once the copy is complete.
    private(set) var rest: KeyRange?
    private var asked: PageRequest?
    private var pages: [(replica: ReplicaID, page: RecordPage)] = []
    /// The records to send to the joining owner, and the start of the next page, which is nil after
    /// the last.
    private var batch: (entries: [RecordPage.Entry], next: Bytes?)?

    /// Creates a copy that resumes from the progress that the joining owner has stored. Its first request is an empty
    /// batch, which reads that progress.
    init(resuming range: KeyRange, from sources: [ReplicaID]) {
        self.sources = sources
        rest = range
        batch = ([], range.start)
    }

    /// Returns the next request and its recipients, or nil when the copy is done.
    mutating func question(
        to joiningOwner: ReplicaID, bytesMax: Int
    ) -> (content: QuorumRequest.Content, replicas: [ReplicaID])? {
        guard let rest else { return nil }
        if let batch {
            return (.fill(batch.entries, from: rest.start, to: batch.next), [joiningOwner])
        }
        let page =
            asked
            ?? PageRequest(
                range: rest, count: QuorumReply.hintsMax, bytes: bytesMax, withValues: true)
        asked = page
        return (.page(page), sources.filter { source in !pages.contains { $0.replica == source } })
    }

    mutating func answered(_ request: PageRequest, _ page: RecordPage, by source: ReplicaID) {
        guard request == asked, !pages.contains(where: { $0.replica == source }) else { return }
        pages.append((source, page))
        guard pages.count == sources.count else { return }
        let (entries, last) = RecordPage.merge(pages.map(\.page))
        batch = (entries, last.map { $0 + [0] })
        asked = nil
        pages = []
        // An empty page is sent too, unless it is the last: the cursor cannot advance past a gap.
        if entries.isEmpty, last == nil { stored() }
    }

    /// Records that the joining owner has stored the batch.
    mutating func stored() {
        if let batch { resume(at: batch.next) }
    }

    mutating func resume(at cursor: Bytes?) {
        rest = cursor.map { KeyRange(start: $0, end: rest?.end) }
        batch = nil
    }
}
