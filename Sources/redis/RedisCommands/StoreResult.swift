import KVBase
import ShardCore
import ValueCore

/// A store's result for one key or field. It must not outlive the bytes that it was made from.
public struct StoreResult {
    /// Whether the value exists or, for a write, existed before it.
    public var exists: Bool
    /// The value that a read found or, for an update, `ValueResponse.value`: the previous value, or a new counter or
    /// length as text.
    public var value: UnsafeRawBufferPointer?
    public var kind = ValueKind.string
    public var deadline = Timestamp.never
    /// Whether the write's conditions, if any, were met.
    public var isApplied = true
    /// Whether an update removed the value by setting an expiry time in the past.
    public var isExpired = false
    /// The store's current time. It is set for reads with `Projection.expiry`.
    public var now: Timestamp?
    /// The record's version. It is set only for `Target.records`.
    public var sequencer = Sequencer.zero
    /// The acknowledgement level that a write reached, if the request named one.
    public var acks: WriteAcks?
    /// How outdated the value may be; set only if the request allowed a stale read.
    public var staleness: Nanoseconds?

    @inlinable
    public init(exists: Bool, value: UnsafeRawBufferPointer? = nil, isApplied: Bool = true) {
        self.exists = exists
        self.value = value
        self.isApplied = isApplied
    }

    @inlinable
    public init(found: StoredValue?) {
        self.init(exists: found != nil, value: found?.content)
        if let found { (kind, deadline) = (found.kind, found.deadline) }
    }

    @inlinable
    public init(_ response: ValueResponse, value: UnsafeRawBufferPointer?) {
        self.init(exists: response.existed, value: value, isApplied: response.isMet)
        isExpired = response.isExpired
    }

    var stored: StoredValue? {
        value.map { StoredValue(kind: kind, deadline: deadline, content: $0) }
    }

    var response: ValueResponse {
        var response = ValueResponse(existed: exists)
        response.isMet = isApplied
        response.isExpired = isExpired
        return response
    }
}
