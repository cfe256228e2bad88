// The rights of a user, made ready to be asked for with each command.

import KVBase

public struct CompiledRights: Sendable {
    private struct Rule: Sendable {
        /// What every match begins with.
        var beginning: Bytes
        /// What follows that: nothing, anything, or what only the pattern knows.
        var rest: Rest
        var rights: TableRights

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

    /// On every name there is: who has all that a command wants needs no look at its names.
    public let everywhere: TableRights
    private let rules: [Rule]

    public init(_ rules: [AccessRule]) {
        let compiled = rules.map { rule in
            let beginning = Bytes(rule.pattern.prefix)
            let rest = rule.pattern.bytes.dropFirst(beginning.count)
            return Rule(
                beginning: beginning,
                rest: rest.isEmpty
                    ? .nothing : rest.elementsEqual("*".utf8) ? .anything : .pattern(rule.pattern),
                rights: rule.rights)
        }
        var everywhere: TableRights = []
        for case let rule in compiled where rule.beginning.isEmpty {
            if case .anything = rule.rest { everywhere.formUnion(rule.rights) }
        }
        self.everywhere = everywhere
        self.rules = compiled.filter { !everywhere.isSuperset(of: $0.rights) }
    }

    /// Whether all of `wanted` is allowed on `name`. Rules add up.
    public func cover(_ wanted: TableRights, on name: UnsafeRawBufferPointer) -> Bool {
        var missing = wanted.subtracting(everywhere)
        for rule in rules where !missing.isDisjoint(with: rule.rights) {
            if rule.matches(name) { missing.subtract(rule.rights) }
        }
        return missing.isEmpty
    }

    public func cover(_ wanted: TableRights, on name: Bytes) -> Bool {
        name.withUnsafeBytes { cover(wanted, on: $0) }
    }

    /// Every name with one of `rights` starts with one of these.
    public func prefixes(of rights: TableRights) -> [Bytes] {
        guard everywhere.isDisjoint(with: rights) else { return [[]] }
        return rules.filter { !$0.rights.isDisjoint(with: rights) }.map(\.beginning)
    }

    /// What all names begin with on which there may be one of `rights`. Nil when there is no such name.
    public func commonBeginning(of rights: TableRights) -> Bytes? {
        let beginnings = prefixes(of: rights)
        guard let first = beginnings.first else { return nil }
        return beginnings.reduce(first) { common, other in
            Bytes(zip(common, other).prefix { $0 == $1 }.map(\.0))
        }
    }
}
