// The payload of a command entry.

import KVBase
import ReplicationCore
import ShardCore

/// One operation of a log entry, decoded in place.
public enum LoggedStep {
    /// A client's write, such as a put, delete, update or transaction.
    case write(ClientOperation)
    case importRecord(ImportedRecord)
    case command(LogCommand)
    case range(RangeStep)
    case commit(CommitStep)

    /// Decodes one operation of a log entry. Throws if it is not an operation that a leader may log, because its effect
    /// would be undefined.
    init(_ encoding: OperationEncoding) throws(DatabaseError) {
        if encoding.code == ImportedRecord.code {
            self = .importRecord(try ImportedRecord(encoding))
        } else if encoding.code == RangeStep.code {
            self = .range(try RangeStep(encoding))
        } else if encoding.code == CommitStep.code {
            self = .commit(try CommitStep(encoding))
        } else if let command = try LogCommand(encoding) {
            self = .command(command)
        } else {
            let operation = try ClientOperation(encoding)
            guard operation.code.isWrite else {
                throw DatabaseError(
                    .malformed,
                    "corrupt log entry: operation \(operation.code) is not valid in a log entry")
            }
            self = .write(operation)
        }
    }
}

/// A batch of steps under one base sequencer. Step `i` has the sequencer `base.advanced(by: i)`.
///
/// From format version 8, the top bits of the encoded count say that the payload ends with a time.
public struct CommandBatch {
    private static let timeFlag: UInt32 = 1 << 31
    private static let correctionFlag: UInt32 = 1 << 30

    public let base: Sequencer
    public let count: UInt32
    /// Nil if the batch checks expiry against the time of the group's sequencers.
    public let time: EntryTime?
    private var reader: ByteReader

    /// Decodes the header of a command entry's payload. `payload` must outlive this value.
    public init(_ payload: UnsafeRawBufferPointer) throws(DatabaseError) {
        reader = ByteReader(payload)
        base = try reader.readSequencer()
        let word = try reader.readUInt32()
        if word & Self.timeFlag == 0 {
            (count, time) = (word, nil)
        } else {
            var tail = ByteReader(UnsafeRawBufferPointer(rebasing: payload.suffix(8)))
            count = word & ~(Self.timeFlag | Self.correctionFlag)
            time = EntryTime(
                Timestamp(milliseconds: try tail.readUInt64()),
                isCorrection: word & Self.correctionFlag != 0)
        }
        guard count == 0 || count - 1 <= UInt32.max - base.counter else {
            throw DatabaseError(
                .malformed,
                "corrupt log entry: invalid sequencer range: \(count) starting at \(base)")
        }
    }

    /// Returns the bits of the encoded count that announce `time`.
    static func flags(for time: EntryTime?) -> UInt32 {
        time.map { timeFlag | ($0.isCorrection ? correctionFlag : 0) } ?? 0
    }

    /// Decodes and returns the next step. Call it at most `count` times.
    public mutating func next() throws(DatabaseError) -> LoggedStep {
        try LoggedStep(try OperationEncoding(from: &reader))
    }

    /// The highest sequencer of the batch.
    public var last: Sequencer { count == 0 ? base : base.advanced(by: count - 1) }
}

extension LogEntry {
    /// Whether the entry has a write or an imported record that may increase the stored bytes. All other entries use
    /// almost no space, or free some.
    public var addsRecords: Bool {
        guard kind == .command else { return false }
        return payload.withUnsafeBytes { payload in
            guard var batch = try? CommandBatch(payload) else { return false }
            for _ in 0..<batch.count {
                // Applying the entry reports the error.
                guard let step = try? batch.next() else { return false }
                switch step {
                case .write(let operation) where operation.needsSpace: return true
                case .importRecord(let record) where !record.isTombstone: return true
                case .commit(let step) where step.needsSpace: return true
                case .write, .importRecord, .command, .range, .commit: continue
                }
            }
            return false
        }
    }
}
