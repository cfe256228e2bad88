import KVBase

/// A user's permissions within one scope, compiled for the check on each command.
public struct CompiledPermissions: Sendable {
    private struct Rule: Sendable {
        /// The literal prefix of the rule's pattern.
        var beginning: Bytes
        /// What may follow the prefix: nothing, anything, or whatever the full pattern matches.
        var rest: Rest
        var permissions: TablePermissions

        func matches(_ name: UnsafeRawBufferPointer) -> Bool {
            guard name.count >= beginning.count, name.starts(with: beginning) else { return false }
            return switch rest {
            case .nothing: name.count == beginning.count
            case .anything: true
            case .pattern(let pattern): pattern.matches(Bytes(name))
            }
        }
    }

    private enum Rest: Sendable {
        case nothing
        case anything
        case pattern(GlobPattern)
    }

    /// The permissions that the user has on every key. If they cover a command, its keys need no check.
    public let everywhere: TablePermissions
    private let rules: [Rule]

    /// Compiles the rules that have no scope.
    public init(_ rules: [AccessRule]) { self.init(rules, in: .everywhere) }

    public init(_ rules: [AccessRule], in scope: AccessRule.Scope) {
        let compiled = rules.applying(to: scope).map { rule in
            let beginning = Bytes(rule.pattern.prefix)
            let rest = rule.pattern.bytes.dropFirst(beginning.count)
            return Rule(
                beginning: beginning,
                rest: rest.isEmpty
                    ? .nothing : rest.elementsEqual("*".utf8) ? .anything : .pattern(rule.pattern),
                permissions: rule.permissions)
        }
        var everywhere: TablePermissions = []
        for case let rule in compiled where rule.beginning.isEmpty {
            if case .anything = rule.rest { everywhere.formUnion(rule.permissions) }
        }
        self.everywhere = everywhere
        self.rules = compiled.filter { !everywhere.isSuperset(of: $0.permissions) }
    }

    /// Whether all of `wanted` is allowed on `name`. The permissions of matching rules are additive.
    public func cover(_ wanted: TablePermissions, on name: UnsafeRawBufferPointer) -> Bool {
        var missing = wanted.subtracting(everywhere)
        for rule in rules where !missing.isDisjoint(with: rule.permissions) {
            if rule.matches(name) { missing.subtract(rule.permissions) }
        }
        return missing.isEmpty
    }

    public func cover(_ wanted: TablePermissions, on name: Bytes) -> Bool {
        name.withUnsafeBytes { cover(wanted, on: $0) }
    }

    /// Returns prefixes that cover every name on which the user has one of `permissions`.
    public func prefixes(of permissions: TablePermissions) -> [Bytes] {
        guard everywhere.isDisjoint(with: permissions) else { return [[]] }
        return rules.filter { !$0.permissions.isDisjoint(with: permissions) }.map(\.beginning)
    }

    /// Returns the common prefix of all names on which the user may have one of `permissions`; nil if no rule grants
    /// any of them.
    public func commonBeginning(of permissions: TablePermissions) -> Bytes? {
        let beginnings = prefixes(of: permissions)
        guard let first = beginnings.first else { return nil }
        return beginnings.reduce(first) { common, other in
            Bytes(zip(common, other).prefix { $0 == $1 }.map(\.0))
        }
    }
}
