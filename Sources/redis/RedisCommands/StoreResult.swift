import KVBase
import ShardCore
import ValueCore

/// A store's result for one key or field. It must not outlive the bytes that it was made from.
public struct StoreResult {
    /// Whether the value exists or, for a write, existed before it.
    public var exists: Bool
    /// What a read found, or `ValueResponse.value` of an update.
    public var value: UnsafeRawBufferPointer?
    public var kind = ValueKind.string
    public var deadline = Timestamp.never
    /// The conditions of a write held.
    public var isApplied = true
    /// An update set an expiry time in the past.
    public var isExpired = false
    /// The store's time, for `Projection.expiry`.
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
