// Quotas, and the messages by which routers and the controller divide them.

import KVBase

/// The user or table that a quota limits. It is identified by name, so a recreated table keeps its quota.
public struct QuotaSubject: Hashable, Comparable, Sendable, CustomStringConvertible {
    /// Whether the quota limits a user or a table. Raw values are stored and on the wire: never renumber.
    public enum Kind: UInt8, Sendable, CaseIterable {
        case user = 1
        case table = 2

        public var name: String { self == .user ? "user" : "table" }
    }

    public var kind: Kind
    public var name: String

    public init(_ kind: Kind, _ name: String) {
        self.kind = kind
        self.name = name
    }

    public var description: String { "\(kind.name) \(name)" }

    public static func < (left: Self, right: Self) -> Bool {
        (left.kind.rawValue, left.name) < (right.kind.rawValue, right.name)
    }

    public func encode(into writer: inout ByteWriter) {
        writer.write(kind.rawValue)
        writer.write(name)
    }

    public init(from reader: inout ByteReader) throws(DatabaseError) {
        kind = try reader.readEnum()
        name = try reader.readString()
    }
}

public enum QuotaResource: String, Sendable, CaseIterable {
    case requests, bytes
}

/// An amount for each resource that a quota limits: requests and bytes.
public struct QuotaAmounts: Hashable, Sendable {
    /// The largest amount, which is low enough that its product with `QuotaShare.whole` fits 63
    /// bits.
    public static let max: UInt64 = 1 << 40

    public var requests: UInt64
    public var bytes: UInt64

    public init(requests: UInt64 = 0, bytes: UInt64 = 0) {
        self.requests = requests
        self.bytes = bytes
    }

    public subscript(resource: QuotaResource) -> UInt64 {
        get { resource == .requests ? requests : bytes }
        set { if resource == .requests { requests = newValue } else { bytes = newValue } }
    }

    func encode(into writer: inout ByteWriter) {
        writer.write(requests)
        writer.write(bytes)
    }

    init(from reader: inout ByteReader, in range: ClosedRange<UInt64> = 0...max)
        throws(DatabaseError)
    {
        requests = try reader.readUInt64()
        bytes = try reader.readUInt64()
        guard range.contains(requests), range.contains(bytes) else {
            throw DatabaseError(
                .malformed,
                "invalid quota message: request and byte counts must be in the range " + "\(range)")
        }
    }
}

public struct Quota: Hashable, Sendable {
    public var subject: QuotaSubject
    /// The limits per second, over all routers. 0 means unlimited.
    public var limits: QuotaAmounts

    public init(_ subject: QuotaSubject, _ limits: QuotaAmounts) {
        self.subject = subject
        self.limits = limits
    }

    public func encode(into writer: inout ByteWriter) {
        subject.encode(into: &writer)
        limits.encode(into: &writer)
    }

    public init(from reader: inout ByteReader) throws(DatabaseError) {
        subject = try QuotaSubject(from: &reader)
        limits = try QuotaAmounts(from: &reader)
    }
}

/// One router's part of a quota.
public struct QuotaShare: Hashable, Sendable {
    public static let whole: UInt64 = 1_000_000

    public var quota: Quota
    /// The router's share of each limit, in millionths and at least 1.
    public var parts: QuotaAmounts
    /// Whether the share was computed without a report from this router. A router that already has
    /// a share ignores a provisional one.
    public var isProvisional: Bool

    public init(_ quota: Quota, parts: QuotaAmounts, isProvisional: Bool = false) {
        self.quota = quota
        self.parts = parts
        self.isProvisional = isProvisional
    }

    public func encode(into writer: inout ByteWriter) {
        quota.encode(into: &writer)
        parts.encode(into: &writer)
        writer.write(isProvisional)
    }

    public init(from reader: inout ByteReader) throws(DatabaseError) {
        quota = try Quota(from: &reader)
        parts = try QuotaAmounts(from: &reader, in: 1...Self.whole)
        isProvisional = try reader.readBool()
    }
}

/// One router's use of a quota since its last report. All figures are per second.
public struct QuotaUsage: Hashable, Sendable {
    public var subject: QuotaSubject
    public var used: QuotaAmounts
    /// What the router asks for: the amount that it used, or the quota's whole limit if its share was too small.
    public var demand: QuotaAmounts
    /// The number of refused commands, by the resource that was exhausted.
    public var refused: QuotaAmounts

    public init(
        _ subject: QuotaSubject, used: QuotaAmounts = .init(), demand: QuotaAmounts = .init(),
        refused: QuotaAmounts = .init()
    ) {
        self.subject = subject
        self.used = used
        self.demand = demand
        self.refused = refused
    }

    public func encode(into writer: inout ByteWriter) {
        subject.encode(into: &writer)
        for amounts in [used, demand, refused] { amounts.encode(into: &writer) }
    }

    public init(from reader: inout ByteReader) throws(DatabaseError) {
        subject = try QuotaSubject(from: &reader)
        used = try QuotaAmounts(from: &reader)
        demand = try QuotaAmounts(from: &reader)
        refused = try QuotaAmounts(from: &reader)
    }
}
