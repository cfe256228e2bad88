// One simulated owner or substitute: the real core, its records, and a disk that may fall behind them.

import KVBase
import QuorumCore

struct QuorumMember {
    /// All that is on a disk.
    struct State {
        var core: QuorumReplica
        var records: [Bytes: QuorumRecord] = [:]
    }

    /// With what is on its way to the disk.
    private(set) var state: State
    /// What a crash leaves.
    private(set) var disk: State
    private var sums = KeySums(range: .all, leafBits: 1)
    /// Of the records in the cut of the sums, counted when it was made.
    private var cut: KeyPart?

    /// Number of the process.
    private(set) var run = 0
    private(set) var isUp = true
    /// For good, with its disk.
    private(set) var isLost = false
    var isPaused = false
    var inbox: [QuorumMessage] = []
    /// When all that was written before is on the disk.
    var diskFreeAt: UInt64 = 0
    /// Of its clock, in milliseconds.
    var skew: Int64 = 0

    init(core: QuorumReplica) {
        state = State(core: core)
        disk = state
    }

    // MARK: Process and disk

    mutating func synced(_ state: State) { disk = state }

    /// `wrote`: all that was on its way has reached the disk, though nobody heard of it.
    mutating func crash(wrote: Bool) {
        if wrote { disk = state }
        state = disk
        run += 1
        isUp = false
        isPaused = false
        inbox = []
        diskFreeAt = 0
    }

    mutating func lose() {
        crash(wrote: false)
        isLost = true
    }

    mutating func restart() {
        guard !isLost else { return }
        isUp = true
        cut = nil
        let leaves = recount(ComparedRange(range: .all, bits: sums.leafBits))
        sums = KeySums(range: .all, leafBits: sums.leafBits, leaves: leaves)
    }

    // MARK: What it does

    mutating func adopt(_ epoch: Epoch) { state.core.adopt(epoch) }

    mutating func didCopy(from start: Bytes, to end: Bytes?, epoch: Epoch)
        -> QuorumCore.QuorumReply.Content
    {
        state.core.didCopy(from: start, to: end, of: .all, epoch: epoch)
    }

    mutating func take(_ step: RangeRound.Step, epoch: Epoch) -> Floors? {
        state.core.apply(step, epoch: epoch, isEmpty: state.records.isEmpty)
    }

    mutating func response(
        _ request: KeyRequest, _ key: Bytes, epoch: Epoch, wallClock: UInt64
    ) throws(Violation) -> KeyReply {
        let held = state.records[key]
        let (reply, record) = state.core.response(
            request, epoch: epoch, held: held, wallClock: wallClock)
        if held == nil, let record, !record.values.isEmpty, record.newest <= state.core.agreed {
            throw Violation(
                description:
                    "replica \(state.core.id) takes \(record.newest) of a key that it forgot"
                    + " up to \(state.core.agreed)")
        }
        hold(record, key)
        return reply
    }

    mutating func hold(_ record: QuorumRecord?, _ key: Bytes) {
        let held = state.records[key]
        guard record != held else { return }
        state.records[key] = record
        sums.replace(key, held, by: record)
        if let range = sums.cut?.range, cut == nil { cut = count(range) }
    }

    /// Forgets deletes, all of them or those that no owner needs.
    mutating func sweep(all: Bool) {
        for key in QuorumSimulation.keys {
            guard let record = state.records[key] else { continue }
            if record.isOver(at: state.core.agreed) || (all && record.values.isEmpty) {
                hold(nil, key)
            }
        }
    }

    mutating func parts(of compared: ComparedRange) throws(Violation) -> [KeyPart] {
        finishCut()
        for (index, leaf) in sums.leaves.enumerated() {
            let isLast = index + 1 == sums.leaves.count
            let end = isLast ? nil : sums.leaves[index + 1].start
            guard leaf == count(KeyRange(start: leaf.start, end: end)) else {
                throw Violation(
                    description: "sums of replica \(state.core.id) are not those of its records")
            }
        }
        return sums.parts(of: compared) ?? recount(compared)
    }

    /// Of a substitute: keys with what it keeps of them.
    var kept: [(Bytes, [Sequencer])] {
        QuorumSimulation.keys.compactMap { key in state.records[key].map { (key, $0.marks) } }
    }

    func page(_ request: PageRequest) -> RecordPage {
        let keys = QuorumSimulation.keys.filter(request.range.contains)
        // Two at a time, so that there are pages; as an engine passes deleted ones, some end without a record.
        let entries = keys.prefix(2).compactMap { key in
            state.records[key].map { RecordPage.Entry(key: key, record: $0) }
        }
        return RecordPage(
            entries: entries, end: keys.count > 2 ? keys[1] : nil, floor: state.core.agreed)
    }

    private mutating func finishCut() {
        if let cut { sums.finishCut(sum: cut.sum, count: cut.count) }
        cut = nil
    }

    private func recount(_ compared: ComparedRange) -> [KeyPart] {
        var parts = KeyParts(compared)
        for key in QuorumSimulation.keys where compared.range.contains(key) {
            if let record = state.records[key] { parts.add(key, sum: record.sum(of: key)) }
        }
        return parts.parts
    }

    private func count(_ range: KeyRange) -> KeyPart {
        var part = KeyPart(start: range.start)
        for key in QuorumSimulation.keys where range.contains(key) {
            guard let record = state.records[key] else { continue }
            part.sum &+= record.sum(of: key)
            part.count += 1
        }
        return part
    }
}
