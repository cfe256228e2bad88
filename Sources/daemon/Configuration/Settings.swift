import KVBase

/// A program's validated settings, and where each value came from. It is a programming error, which
/// stops the program, to ask for an undeclared setting, for another kind, or for an unset value
/// through a non-optional accessor.
public struct Settings: Sendable {
    /// Where a value came from.
    public enum Origin: Hashable, Sendable, CustomStringConvertible {
        case builtIn
        case file(path: String, line: Int)
        case credential(path: String)
        case environment(variable: String)
        case flag(String)

        public var description: String {
            switch self {
            case .builtIn: "default"
            case .file(let path, let line): "\(path):\(line)"
            case .credential(let path): path
            case .environment(let variable): variable
            case .flag(let flag): flag
            }
        }
    }

    struct Entry {
        let setting: Setting
        var value: SettingValue?
        var origin: Origin
        /// The texts after the `=` of the file's lines that gave `value`, with their quotes and comments.
        var rawTexts: [String] = []
        /// A warning for the operator if a size was written without a unit, and otherwise nil.
        var warning: String?
    }

    /// The settings, in the order of declaration.
    private let entries: [Entry]
    private let indexes: [String: Int]
    /// Warnings about values that were probably not meant as they were read.
    public let warnings: [String]

    init(entries: [Entry], warnings: [String] = []) {
        self.entries = entries
        self.warnings = warnings
        var indexes: [String: Int] = [:]
        for (index, entry) in entries.enumerated() { indexes[entry.setting.name] = index }
        self.indexes = indexes
    }

    /// Returns the setting's texts in the settings file, one per line, with their quotes and comments. Empty if its
    /// value has another origin.
    public func rawTexts(_ name: String) -> [String] { entry(name).rawTexts }

    /// Whether the setting has a value, even if only its default.
    public func isSet(_ name: String) -> Bool { entry(name).value != nil }

    public func origin(_ name: String) -> Origin { entry(name).origin }

    /// Returns the value of a string, path, choice or address setting.
    public func string(_ name: String) -> String {
        guard let value = optionalString(name) else { unset(name) }
        return value
    }

    public func optionalString(_ name: String) -> String? {
        switch entry(name).value {
        case .text(let text): return text
        case nil: return nil
        default: otherKind(name)
        }
    }

    /// Returns the value of an integer or size setting.
    public func integer(_ name: String) -> Int {
        switch entry(name).value {
        case .integer(let value): return value
        case nil: unset(name)
        default: otherKind(name)
        }
    }

    public func duration(_ name: String) -> Nanoseconds {
        switch entry(name).value {
        case .duration(let value): return value
        case nil: unset(name)
        default: otherKind(name)
        }
    }

    public func boolean(_ name: String) -> Bool {
        switch entry(name).value {
        case .boolean(let value): return value
        case nil: unset(name)
        default: otherKind(name)
        }
    }

    /// Returns the elements of a list or address list setting; empty if it is unset.
    public func list(_ name: String) -> [String] {
        switch entry(name).value {
        case .list(let parts): return parts
        case nil: return []
        default: otherKind(name)
        }
    }

    /// A setting as it is shown to operators.
    public struct Line: Sendable {
        public let name: String
        /// The value as a user would write it: nil if unset, and `(secret)` if it is hidden.
        public let value: String?
        public let origin: Origin
    }

    /// Every setting, in the order of declaration.
    public var lines: [Line] {
        entries.map { entry in
            Line(
                name: entry.setting.name,
                value: entry.value.map {
                    entry.setting.isSecret ? "(secret)" : $0.written(as: entry.setting.kind)
                }, origin: entry.origin)
        }
    }

    /// Returns the names of the settings whose values differ from `earlier`. Both must have been loaded for the same
    /// program.
    public func changes(from earlier: Settings) -> [String] {
        zip(entries, earlier.entries).filter { $0.value != $1.value }.map(\.0.setting.name)
    }

    /// The names of the settings that differ from `start` and take effect only after a restart.
    public func waiting(since start: Settings) -> [String] {
        zip(entries, start.entries).filter { $0.value != $1.value && !$0.setting.reloads }
            .map(\.0.setting.name)
    }

    /// One line per setting: the name, the value, where it came from.
    public func report() -> String {
        let lines = lines.map { line in
            (line.name + " = " + (line.value ?? "(unset)"), line.origin.description)
        }
        let width = lines.reduce(0) { max($0, $1.0.count) }
        return lines.map { line in
            line.0 + String(repeating: " ", count: width - line.0.count) + "  # \(line.1)\n"
        }.joined()
    }

    private func entry(_ name: String) -> Entry {
        guard let index = indexes[name] else {
            preconditionFailure("internal error: setting \(name) was not declared")
        }
        return entries[index]
    }

    private func unset(_ name: String) -> Never {
        preconditionFailure("internal error: setting \(name) has neither a value nor a default")
    }

    private func otherKind(_ name: String) -> Never {
        preconditionFailure("internal error: setting \(name) was read as the wrong type")
    }
}
