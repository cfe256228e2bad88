// What a get or look makes of the bytes that the engine has for its key.

import KVBase
import NodeCore
import ShardCore
import ValueCore
import WireProtocol

/// Between two entries of the log. Valid as long as those bytes.
enum ReadFinding {
    /// `presentBytes`: what it counts as, for load and for limits.
    case response(ReadResponse, presentBytes: Int)
    /// The record, or a field that is asked for, is over by this node's clock alone. Of the hash that may be left:
    case ending(recordBytes: Int)
    case damaged

    /// `names`: the operation's. Only records that have a deadline, or fields, are worth a look at the `time`.
    @inline(__always)
    init(
        _ bytes: UnsafeRawBufferPointer?, for operation: ClientOperation, _ names: FieldNames?,
        at time: @autoclosure () -> ReadTime
    ) {
        self = .response(ReadResponse(), presentBytes: 0)
        guard let bytes else { return }
        guard let record = StoredRecord(bytes) else {
            self = .damaged
            return
        }
        let recordBytes = operation.flags.contains(.withoutValue) ? 0 : bytes.count
        let isPlain = record.value.deadline == .never && record.value.kind != .hash
        switch isPlain ? (.there, nil) : try? time().standing(of: record.value, names) {
        case (.there, let excerpt)?:
            self = .response(
                ReadResponse(record: record, excerpt: excerpt),
                presentBytes: excerpt?.body.count ?? recordBytes)
        case (.over, _)?: self = .response(ReadResponse(), presentBytes: recordBytes)
        case (.ending, _)?:
            self = .ending(recordBytes: record.value.kind == .hash ? bytes.count : 0)
        case nil: self = .damaged
        }
    }
}

struct ReadResponse {
    /// Nil: there is none, or it is over.
    var record: StoredRecord?
    /// The fields that are wanted of an inline hash.
    var excerpt: HashExcerpt?

    var isMissing: Bool { record?.isTombstone ?? true }

    /// Lends what the response to `operation` says.
    @inline(__always)
    func respond(
        _ operation: ClientOperation,
        to respond: (ResponseFlags, Sequencer, UnsafeRawBufferPointer) -> Void
    ) {
        guard let record, !record.isTombstone else {
            return respond([], .zero, UnsafeRawBufferPointer(start: nil, count: 0))
        }
        guard let excerpt else {
            return respond(.found, record.sequencer, record.response(to: operation))
        }
        excerpt.body.withUnsafeBytes { respond(.found, record.sequencer, $0) }
    }
}
