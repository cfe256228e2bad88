// The replicated state of a program whose effects span many log entries (docs/internals/programs.md#large-commits).

import KVBase
import ShardCore

/// The progress of the large commit that has locked a shard. The shard serves no request until the commit ends.
///
/// The program's effects, and then its result, are stored in numbered parts. Once the commit is decided, the parts with
/// effects become records, in order.
public struct LargeCommit: Hashable, Sendable, ByteCodable {
    /// The point of no return, after which any leader completes the commit.
    public struct Decision: Hashable, Sendable, ByteCodable {
        /// The sequencer that all records of the commit get, so that a restore to any recovery point has all of them or
        /// none.
        public var sequencer: Sequencer
        /// The number of parts that hold the program's effects. The parts after them hold its result.
        public var effectPartCount: UInt32

        public init(sequencer: Sequencer, effectPartCount: UInt32) {
            (self.sequencer, self.effectPartCount) = (sequencer, effectPartCount)
        }

        public func encode(into writer: inout ByteWriter) {
            writer.write(sequencer)
            writer.write(effectPartCount)
        }

        public init(from reader: inout ByteReader) throws(DatabaseError) {
            (sequencer, effectPartCount) = (try reader.readSequencer(), try reader.readUInt32())
        }
    }

    /// A random id of the commit, which keeps a late step of an earlier commit from affecting this one.
    public let id: UInt64
    /// The number of the request that sent the program.
    public let number: RequestNumber?
    public private(set) var stagedPartCount: UInt32 = 0
    public private(set) var decision: Decision?
    /// The number of parts that have become records.
    public private(set) var appliedPartCount: UInt32 = 0

    public init(id: UInt64, number: RequestNumber?) { (self.id, self.number) = (id, number) }

    /// Advances by a step that was logged with `sequencer`. Returns false, and changes nothing, if the step is repeated
    /// or out of order, as it may be after a change of leader.
    mutating func advance(by action: CommitStep.Action, sequencer: Sequencer) -> Bool {
        switch (action, decision) {
        case (.stage(stagedPartCount, _), nil): stagedPartCount += 1
        case (.decide(let count), nil) where count <= stagedPartCount:
            decision = Decision(sequencer: sequencer, effectPartCount: count)
        case (.apply(appliedPartCount), let decision?)
        where appliedPartCount < decision.effectPartCount:
            appliedPartCount += 1
        case (.finish, let decision?): return appliedPartCount == decision.effectPartCount
        case (.abort, nil): break
        default: return false
        }
        return true
    }

    /// Raises the counts of staged and applied parts to the counts in `other`, where those are higher. Does nothing
    /// unless `other` is a state of the same commit.
    mutating func mergeProgress(of other: LargeCommit) {
        guard other.id == id else { return }
        stagedPartCount = max(stagedPartCount, other.stagedPartCount)
        appliedPartCount = max(appliedPartCount, other.appliedPartCount)
    }

    public func encode(into writer: inout ByteWriter) {
        writer.write(id)
        writer.write(number: number)
        writer.write(stagedPartCount)
        writer.write(optional: decision)
        writer.write(appliedPartCount)
    }

    public init(from reader: inout ByteReader) throws(DatabaseError) {
        id = try reader.readUInt64()
        number = try reader.readRequestNumber()
        stagedPartCount = try reader.readUInt32()
        decision = try reader.readOptional(Decision.self)
        appliedPartCount = try reader.readUInt32()
    }
}

extension ByteWriter {
    mutating func write(number: RequestNumber?) {
        write(number != nil)
        guard let number else { return }
        write(number.router)
        write(number.serial)
        write(number.leaderTerm)
    }
}

extension ByteReader {
    mutating func readRequestNumber() throws(DatabaseError) -> RequestNumber? {
        guard try readBool() else { return nil }
        return RequestNumber(
            router: try readUInt64(), serial: try readUInt32(), leaderTerm: try readUInt32())
    }
}
