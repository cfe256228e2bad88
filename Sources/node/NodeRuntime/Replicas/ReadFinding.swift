import KVBase
import NodeCore
import ShardCore
import ValueCore
import WireProtocol

/// The outcome of reading one stored record without logging an entry. It is valid only as long as the record's bytes.
enum ReadFinding {
    /// The read can be answered. `presentBytes` is the size that it counts as in load statistics and response limits.
    case response(ReadResponse, presentBytes: Int)
    /// The record or a requested field has expired by this node's clock, but not yet by the log's time, so the expiry
    /// must be logged first. `recordBytes` is the record's size if it is an inline hash, and otherwise 0.
    case ending(recordBytes: Int)
    case damaged

    /// `names` are the fields that the operation requests. `time` is evaluated only for records with a deadline or fields.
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
        switch isPlain ? (.there, nil) : try? time().expiry(of: record.value, names) {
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
    /// The record; nil if there is none or it has expired.
    var record: StoredRecord?
    /// The requested fields, if the record is an inline hash.
    var excerpt: HashExcerpt?

    var isMissing: Bool { record?.isTombstone ?? true }

    /// Calls `respond` with the response's flags, sequencer and payload, which is valid only during the call.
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
