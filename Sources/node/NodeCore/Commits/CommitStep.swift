// The log operations of a large commit. Only leaders create them.

import KVBase
import ShardCore

/// One logged step of a large commit, which applies a program's effects over many log entries. It points into the bytes
/// that it was decoded from, and must not outlive them.
public struct CommitStep {
    public enum Action {
        /// Begins the commit and locks the shard. The program counts as having run at this step's position in the log.
        case begin(RequestNumber?)
        /// Stores one numbered part of the commit without applying it. The part holds the log operations of some of the
        /// program's effects, or a portion of its result.
        case stage(part: UInt32, content: UnsafeRawBufferPointer)
        case decide(effectPartCount: UInt32)
        /// Applies the effects in a stored part to the shard's records.
        case apply(part: UInt32)
        /// Ends a commit whose parts are all applied: unlocks the shard, and yields the program's result.
        case finish
        /// Unlocks the shard and deletes the stored parts. Has no effect once the commit is decided.
        case abort
    }

    /// The code of each `Action` in the log. The raw values are stored, so the order must not change.
    private enum Tag: UInt8 {
        case begin, stage, decide, apply, finish, abort
    }

    static let code: UInt8 = 24

    public var shard: ShardID
    public var epoch: Epoch
    /// The id of the `LargeCommit` to which this step belongs.
    public var id: UInt64
    public var action: Action

    public init(_ action: Action, of id: UInt64, in shard: ShardID, _ epoch: Epoch) {
        (self.shard, self.epoch, self.id, self.action) = (shard, epoch, id, action)
    }

    /// Whether the step adds to the size of the store.
    var needsSpace: Bool { if case .stage = action { true } else { false } }

    /// Whether the step writes records. The backup cannot rebuild such a step's changes from the log, which does not
    /// have their keys, so a span (a run of entries rebuilt after a crash) must not include it.
    var endsSpan: Bool { if case .apply = action { true } else { false } }

    public func encoded(for group: GroupID) -> Bytes {
        var value = ByteWriter()
        value.write(id)
        switch action {
        case .begin(let number):
            value.write(Tag.begin.rawValue)
            value.write(number: number)
        case .stage(let part, let content):
            value.write(Tag.stage.rawValue)
            value.write(part)
            value.write(content)
        case .decide(let count):
            value.write(Tag.decide.rawValue)
            value.write(count)
        case .apply(let part):
            value.write(Tag.apply.rawValue)
            value.write(part)
        case .finish: value.write(Tag.finish.rawValue)
        case .abort: value.write(Tag.abort.rawValue)
        }
        var writer = ByteWriter(reserving: OperationEncoding.headerByteCount + value.count)
        value.bytes.withUnsafeBytes {
            writer.writeOperationEncoding(
                group: group, shard: shard, epoch: epoch, code: Self.code,
                key: UnsafeRawBufferPointer(start: nil, count: 0), value: $0)
        }
        return writer.take()
    }

    init(_ encoding: OperationEncoding) throws(DatabaseError) {
        var reader = ByteReader(encoding.value)
        (shard, epoch, id) = (encoding.shard, encoding.epoch, try reader.readUInt64())
        switch try reader.readEnum(Tag.self) {
        case .begin: action = .begin(try reader.readRequestNumber())
        case .stage: action = .stage(part: try reader.readUInt32(), content: try reader.readSlice())
        case .decide: action = .decide(effectPartCount: try reader.readUInt32())
        case .apply: action = .apply(part: try reader.readUInt32())
        case .finish: action = .finish
        case .abort: action = .abort
        }
        try reader.expectEnd()
    }
}
