// User permissions: roles for the cluster, rules for tables.

import KVBase

/// What an operator may do. Each role includes the previous one. Raw values are stored.
public enum OperatorRole: UInt8, Comparable, CaseIterable, Sendable {
    /// May view everything except records.
    case viewer = 1
    /// Runs the cluster: moves, repairs, settings.
    case `operator` = 2
    /// May also perform operations that lose data, and manage permissions.
    case admin = 3

    public init?(named name: String) {
        guard let role = Self.allCases.first(where: { $0.name == name }) else { return nil }
        self = role
    }

    public var name: String { "\(self)" }

    public static func < (a: OperatorRole, b: OperatorRole) -> Bool { a.rawValue < b.rawValue }
}

/// Permissions on a table, or on a Redis key that belongs to no table. The bit values are persisted.
public struct TablePermissions: OptionSet, Hashable, Sendable {
    public let rawValue: UInt8
    public init(rawValue: UInt8) { self.rawValue = rawValue }

    public static let read = TablePermissions(rawValue: 1)
    public static let write = TablePermissions(rawValue: 2)
    /// Allows creating a table or a database.
    public static let create = TablePermissions(rawValue: 4)
    public static let drop = TablePermissions(rawValue: 8)
    public static let all: TablePermissions = [.read, .write, .create, .drop]

    private static let names: [(name: String, right: TablePermissions)] = [
        ("read", .read), ("write", .write), ("create", .create), ("drop", .drop),
    ]

    /// Parses a list such as `read,write`, or `all`. Fails for an unknown word.
    public init?(_ text: some StringProtocol) {
        self = []
        for word in text.split(separator: ",") {
            if word == "all" {
                insert(.all)
            } else if let found = Self.names.first(where: { $0.name == word }) {
                insert(found.right)
            } else {
                return nil
            }
        }
        if isEmpty { return nil }
    }

    public var text: String {
        self == .all
            ? "all" : Self.names.filter { contains($0.right) }.map(\.name).joined(separator: ",")
    }
}

/// The account of a person or a program.
public struct User: Hashable, Sendable {
    /// The most passwords per user. Two allow a rotation while clients still use the old one.
    public static let passwordsMax = 2
    public static let rulesMax = 128
    /// The user whose permissions apply to clients that do not log in.
    public static let defaultName = "default"

    public var name: String
    public var isEnabled: Bool
    /// The password verifiers; see `Password` in the module Cryptography.
    public var passwords: [Bytes]
    /// The operator role, or nil for a user with data access only.
    public var role: OperatorRole?
    /// The rules that grant access to data. The permissions of all matching rules are added together.
    public var rules: [AccessRule]

    public init(
        name: String, isEnabled: Bool = true, passwords: [Bytes] = [], role: OperatorRole? = nil,
        rules: [AccessRule] = []
    ) {
        self.name = name
        self.isEnabled = isEnabled
        self.passwords = passwords
        self.role = role
        self.rules = rules
    }

    /// The permissions on a table, or on a key of database 0.
    public func permissions(on name: Bytes) -> TablePermissions {
        rules.applying(to: .database(0)).reduce(into: []) { permissions, rule in
            if !permissions.isSuperset(of: rule.permissions), rule.pattern.matches(name) {
                permissions.formUnion(rule.permissions)
            }
        }
    }

    public func encode(into writer: inout ByteWriter) {
        writer.write(name)
        writer.write(isEnabled)
        writer.write(list: passwords) { writer, password in writer.write(password) }
        writer.write(role?.rawValue ?? 0)
        rules.encode(into: &writer)
    }

    public init(from reader: inout ByteReader) throws(DatabaseError) {
        name = try reader.readString()
        isEnabled = try reader.readBool()
        passwords = try reader.readList(elementBytesMin: 4) { (reader) throws(DatabaseError) in
            try reader.readBytes()
        }
        let raw = try reader.readUInt8()
        role = OperatorRole(rawValue: raw)
        guard raw == 0 || role != nil else {
            throw DatabaseError(.malformed, "protocol error: unknown operator role \(raw)")
        }
        rules = try [AccessRule](from: &reader)
    }
}
