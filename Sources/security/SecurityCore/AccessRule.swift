import KVBase

/// Permissions on all names that match a pattern, within a scope.
public struct AccessRule: Hashable, Sendable {
    /// Where a rule applies. Any scope but `everywhere` needs `FormatVersion.databasePermissions`.
    public enum Scope: Hashable, Sendable {
        /// All databases, and the pub/sub channels.
        case everywhere
        /// The keys of one database. The tables belong to database 0.
        case database(UInt8)
        /// The pub/sub channels, which belong to no database.
        case channels
    }

    public var pattern: GlobPattern
    public var permissions: TablePermissions
    public var scope: Scope

    public init(
        _ pattern: GlobPattern, _ permissions: TablePermissions, in scope: Scope = .everywhere
    ) {
        self.pattern = pattern
        self.permissions = permissions
        self.scope = scope
    }
}

extension [AccessRule] {
    /// Returns the rules that apply in `scope`, each with its scope reset to `everywhere`.
    public func applying(to scope: AccessRule.Scope) -> [AccessRule] {
        filter { $0.scope == .everywhere || $0.scope == scope }
            .map { AccessRule($0.pattern, $0.permissions) }
    }

    /// Returns whether the rules let a command create a database that does not exist yet. A rule for that database
    /// needs the `create` permission. In a rule for all databases any permission is enough, because read-only clients
    /// of earlier releases rely on waiting for a key in a database that nobody has written.
    public func allowCreating(database: UInt8) -> Bool {
        contains { rule in
            rule.scope == .everywhere
                ? !rule.permissions.isEmpty
                : rule.scope == .database(database) && rule.permissions.contains(.create)
        }
    }
}

// MARK: Text

extension AccessRule.Scope {
    /// Parses a database number, which is not checked against the number of databases, or `channels`.
    public init?(_ text: some StringProtocol) {
        if text == "channels" {
            self = .channels
        } else if let number = UInt8(text), text == "\(number)" {
            self = .database(number)
        } else {
            return nil
        }
    }

    /// The text that follows a rule's permissions, such as `@3`.
    public var suffix: String {
        switch self {
        case .everywhere: ""
        case .database(let number): "@\(number)"
        case .channels: "@channels"
        }
    }
}

extension AccessRule {
    /// The permissions and the scope as text, such as `read,write` or `all@3`. The scope cannot be part of the pattern,
    /// where any text is valid, nor a separate field, which a program that knows no scopes would overlook, widening the
    /// rule.
    public var rights: String { permissions.text + scope.suffix }

    /// Parses the text of `rights`. The permissions may be absent, which stands for the removal of a rule.
    public static func parse(rights text: some StringProtocol)
        -> (permissions: TablePermissions, scope: Scope)?
    {
        let words = text.prefix { $0 != "@" }
        let scope =
            words.endIndex == text.endIndex
            ? .everywhere : Scope(text[words.endIndex...].dropFirst())
        guard let scope, let permissions = words.isEmpty ? [] : TablePermissions(words) else {
            return nil
        }
        return (permissions, scope)
    }
}

// MARK: Encoding

/// Marks an encoded rule as having a scope. The tag is written in place of the permissions, and the real permissions
/// and any database number precede the pattern's bytes. No tag has the bit of a permission, so a program that knows no
/// scopes reads a rule that allows nothing.
private enum ScopeTag: UInt8 {
    case database = 0x80
    case channels = 0x90
}

extension AccessRule {
    fileprivate func encode(into writer: inout ByteWriter) {
        switch scope {
        case .everywhere:
            writer.write(pattern.bytes)
            writer.write(permissions.rawValue)
        case .database(let number):
            writer.write([permissions.rawValue, number] + pattern.bytes)
            writer.write(ScopeTag.database.rawValue)
        case .channels:
            writer.write([permissions.rawValue] + pattern.bytes)
            writer.write(ScopeTag.channels.rawValue)
        }
    }

    fileprivate init(from reader: inout ByteReader) throws(DatabaseError) {
        var bytes = try reader.readBytes()[...]
        func next() throws(DatabaseError) -> UInt8 {
            guard let byte = bytes.popFirst() else {
                throw DatabaseError(.malformed, "protocol error: truncated permission rule")
            }
            return byte
        }
        let last = try reader.readUInt8()
        let tag = ScopeTag(rawValue: last)
        let permissions = TablePermissions(rawValue: tag == nil ? last : try next())
        let scope: Scope =
            switch tag {
            case nil: .everywhere
            case .database: .database(try next())
            case .channels: .channels
            }
        self.init(GlobPattern(Bytes(bytes)), permissions, in: scope)
    }
}

extension [AccessRule] {
    public func encode(into writer: inout ByteWriter) {
        writer.write(list: self) { $1.encode(into: &$0) }
    }

    public init(from reader: inout ByteReader) throws(DatabaseError) {
        self = try reader.readList(elementBytesMin: 5) { (reader) throws(DatabaseError) in
            try AccessRule(from: &reader)
        }
    }
}
