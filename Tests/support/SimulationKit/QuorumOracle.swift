// What clients of a simulated table without a leader may see.

import KVBase
import QuorumCore

/// Remembers every write that was ever sent, and what clients were told of them.
struct QuorumOracle {
    private let policy: QuorumPolicy
    private var registers: RegisterFloors<Sequencer>
    /// Of `CONFLICTS LAST`, per key: what was written under which sequencer; nil: deleted.
    private var writes: [[Sequencer: Bytes?]]
    private var deletes: [[Sequencer]]
    /// Of `CONFLICTS KEEP`, per key: values of acknowledged puts, in that order.
    private var kept: [[Bytes]]
    /// Values that a put replaced, or may have.
    private var replaced: Set<Bytes> = []

    init(policy: QuorumPolicy, keys: Int) {
        self.policy = policy
        registers = RegisterFloors(count: keys, none: .zero)
        writes = Array(repeating: [:], count: keys)
        deletes = Array(repeating: [], count: keys)
        kept = Array(repeating: [], count: keys)
    }

    /// What the answer to an operation that begins now is held against.
    struct Start {
        fileprivate var floor: Sequencer
        fileprivate var kept: Int
    }

    func start(_ key: Int) -> Start {
        Start(floor: registers.floor(of: key), kept: kept[key].count)
    }

    // MARK: Writes

    /// A write goes to owners for the first time, or again.
    mutating func sends(_ record: QuorumRecord, key: Int) throws(Violation) {
        let value = record.values.first?.bytes
        if let known = writes[key][record.newest] {
            guard known == value else {
                throw Violation(description: "key \(key): two writes have \(record.newest)")
            }
            return
        }
        writes[key][record.newest] = .some(value)
        if value == nil { deletes[key].append(record.newest) }
    }

    mutating func replaces(_ values: [Bytes]) { replaced.formUnion(values) }

    mutating func wrote(
        _ sequencer: Sequencer, _ value: Bytes?, key: Int, since start: Start
    ) throws(Violation) {
        if policy.conflicts == .keep {
            if let value { kept[key].append(value) }
        } else {
            // Two sides of a partition may each take one, and the higher one stays.
            let floor = policy.isSloppy ? .zero : start.floor
            try registers.wrote(key: key, version: sequencer, floor: floor)
        }
    }

    // MARK: Reads

    mutating func read(_ held: KeyState, key: Int, since start: Start) throws(Violation) {
        if !policy.isSloppy { try check(held, key: key, since: start, "read") }
    }

    /// All is healed, and an owner holds this.
    mutating func rests(_ held: KeyState, key: Int) throws(Violation) {
        try check(held, key: key, since: self.start(key), "final state")
    }

    private mutating func check(
        _ held: KeyState, key: Int, since start: Start, _ reader: String
    ) throws(Violation) {
        if policy.conflicts == .keep {
            let values = held.record?.values.map(\.bytes) ?? []
            for value in kept[key].prefix(start.kept)
            where !replaced.contains(value) && !values.contains(value) {
                throw Violation(
                    description: "key \(key): a \(reader) lacks a value that no put replaced")
            }
            return
        }
        guard let record = held.record else {
            let version = try deleted(key, upTo: held.floor, since: start.floor, reader)
            return try registers.read(key: key, version: version, floor: start.floor, reader)
        }
        guard let written = writes[key][record.newest], written == record.values.first?.bytes else {
            throw Violation(
                description: "key \(key): a \(reader) shows what nobody wrote: \(record)")
        }
        try registers.read(key: key, version: record.newest, floor: start.floor, reader)
    }

    /// An owner without a record says up to where it has forgotten deletes, not which one it was: the first that it can
    /// have been.
    private func deleted(
        _ key: Int, upTo floor: Sequencer, since known: Sequencer, _ reader: String
    ) throws(Violation) -> Sequencer {
        if known == .zero { return .zero }
        guard let delete = deletes[key].filter({ $0 >= known && $0 <= floor }).min() else {
            throw Violation(
                description: "key \(key): a \(reader) finds nothing up to \(floor), but \(known)"
                    + " was there, and no delete came after it")
        }
        return delete
    }
}
