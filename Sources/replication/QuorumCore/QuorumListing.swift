import KVBase

/// Lists one page of a quorum table's records from a read quorum of owners. It repairs nothing, and
/// is not a consistent snapshot.
public struct QuorumListing: Sendable {
    public enum Effect: Hashable, Sendable {
        case send(PageRequest, to: ReplicaID)
        /// The listed records up to the key `end`, after which there may be more. A nil `end` means that the range has
        /// no more records.
        case found([RecordPage.Entry], end: Bytes?)
        /// Too few owners responded before the deadline.
        case unavailable
    }

    private let request: PageRequest
    private let policy: QuorumPolicy
    private let patience: Nanoseconds
    private let deadline: Instant
    private var placement: QuorumPlacement
    private var attempts = 0
    /// When to retry the silent owners, and to ask the remaining ones as well.
    public private(set) var wakeAt: Instant
    private var pages: [(replica: ReplicaID, page: RecordPage)] = []
    private var availability: OwnerAvailability
    public private(set) var isOver = false

    /// Creates the listing. Its first `tick` sends the first requests.
    public init(
        _ request: PageRequest, policy: QuorumPolicy, placement: QuorumPlacement,
        patience: Nanoseconds, deadline: Instant, now: Instant
    ) {
        self.request = request
        self.policy = policy
        self.placement = placement
        self.patience = patience
        self.deadline = deadline
        availability = OwnerAvailability(policy: policy, patience: patience)
        wakeAt = now
    }

    /// The placement epoch that the listing's requests carry.
    public var epoch: Epoch { placement.epoch }

    public mutating func tick(now: Instant, into effects: inout [Effect]) {
        guard !isOver, now >= wakeAt else { return }
        guard now < deadline else {
            isOver = true
            effects.append(.unavailable)
            return
        }
        if availability.didTimeOut(owners: placement.readers) { finishIfComplete(into: &effects) }
        if !isOver { send(now: now, into: &effects) }
    }

    /// Switches to `placement` if its epoch is newer, discards the responses so far, and sends the requests again.
    public mutating func setPlacement(
        _ placement: QuorumPlacement, now: Instant, into effects: inout [Effect]
    ) {
        guard placement.epoch > self.placement.epoch, !isOver else { return }
        self.placement = placement
        pages = []
        availability.reset()
        attempts = 0
        send(now: now, into: &effects)
    }

    /// Handles a replica's response. `page` is nil if the request was not accepted, and `epoch` is the request's epoch.
    /// `hasOtherEpoch` means that the replica reports a different epoch.
    public mutating func receive(
        _ page: RecordPage?, from replica: ReplicaID, epoch: Epoch, hasOtherEpoch: Bool = false,
        now: Instant, into effects: inout [Effect]
    ) {
        guard epoch == placement.epoch, !isOver else { return }
        guard let page else {
            availability.didRefuse(at: replica, hasOtherEpoch: hasOtherEpoch, now: now)
            if attempts == 1 { send(now: now, into: &effects) }
            return finishIfComplete(into: &effects)
        }
        availability.didSucceed(at: replica)
        guard !pages.contains(where: { $0.replica == replica }) else { return }
        pages.append((replica, page))
        finishIfComplete(into: &effects)
    }

    private mutating func finishIfComplete(into effects: inout [Effect]) {
        guard
            availability.isQuorum(
                pages.map(\.replica), of: placement.readers, hintReplicas: placement.hintReplicas,
                needed: policy.among(placement.readers.count).reads)
        else { return }
        isOver = true
        let (entries, end) = RecordPage.merge(pages.map(\.page))
        effects.append(.found(entries.filter { !$0.record.values.isEmpty }, end: end))
    }

    /// Sends the page request to a read quorum of the nearest owners. A retry goes to all owners that serve reads and
    /// have not responded, and with sloppy quorums also to the hint replicas.
    private mutating func send(now: Instant, into effects: inout [Effect]) {
        attempts += 1
        wakeAt = min(now + patience, deadline)
        var asked = placement.readers
        if attempts == 1 {
            asked = Array(asked.prefix(policy.reads))
        } else if policy.isSloppy {
            asked += placement.hintReplicas
        }
        for replica in asked where !pages.contains(where: { $0.replica == replica }) {
            availability.didSend(to: replica, now: now)
            effects.append(.send(request, to: replica))
        }
    }
}

extension RecordPage {
    /// Merges the replicas' pages up to the last key that all of them cover, which is returned as `end`. `end` is nil
    /// if every page reaches the end of the range.
    static func merge(_ pages: [RecordPage]) -> (entries: [Entry], end: Bytes?) {
        let end = pages.compactMap(\.end).min { compareBytes($0, $1) < 0 }
        var merged: [Entry] = []
        var indexes = Array(repeating: 0, count: pages.count)
        while true {
            let heads = pages.indices.compactMap { number in
                indexes[number] < pages[number].entries.count
                    ? pages[number].entries[indexes[number]].key : nil
            }
            guard let key = heads.min(by: { compareBytes($0, $1) < 0 }),
                end.map({ compareBytes(key, $0) <= 0 }) ?? true
            else { return (merged, end) }
            var held = KeyState(record: nil, floor: .zero)
            for (number, page) in pages.enumerated() {
                var record: QuorumRecord?
                if indexes[number] < page.entries.count, page.entries[indexes[number]].key == key {
                    record = page.entries[indexes[number]].record
                    indexes[number] += 1
                }
                held.merge(KeyState(record: record, floor: page.floor))
            }
            if let record = held.record { merged.append(Entry(key: key, record: record)) }
        }
    }
}
