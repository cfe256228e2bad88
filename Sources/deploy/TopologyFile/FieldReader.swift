import DeployCore
import KVBase
import SettingsCore

/// A key of a YAML mapping, with its value and line.
typealias Field = YAMLNode.Entry

/// Reads typed values from YAML fields, and collects all mistakes in `problems` instead of stopping at the first.
/// Accessors return nil or an empty collection for an absent or invalid field.
final class FieldReader {
    private static let problemsMax = 50
    /// The optional keys that may appear without a value. For any other key that is an error, because it could silently
    /// turn off encryption or select the root disk.
    private static let mayBeEmpty = ["zone", "settings", "cluster"] + SettingsDecoder.roles
    static let backupAdvice = "give a destination, or write `backup: none` to run without a backup"

    private(set) var problems: [Problem] = []
    /// Warnings about values that are valid, but may not mean what was intended.
    private(set) var warnings: [(line: Int, message: String)] = []

    func report(_ kind: Problem.Kind, line: Int, _ message: @autoclosure () -> String) {
        guard problems.count <= Self.problemsMax else { return }
        let problem =
            problems.count < Self.problemsMax
            ? Problem(kind: kind, line: line, message: message())
            : Problem(kind: .limit, line: nil, message: "further mistakes are not shown")
        // An anchored node is read once per alias.
        if !problems.contains(problem) { problems.append(problem) }
    }

    func report(_ kind: Problem.Kind, _ field: Field, _ message: @autoclosure () -> String) {
        report(kind, line: field.line, "\(field.key.prefix(80)): \(message())")
    }

    func warn(_ field: Field, _ message: String) {
        warnings.append((field.line, "\(field.key.prefix(80)): \(message)"))
    }

    /// Warns if the field's `url` seems to contain a variable. That is no error, because a URL may contain `$`. The
    /// warning does not quote the URL, which may hold a secret.
    func warnOfVariable(inURL url: String, _ field: Field) {
        guard UnexpandedVariable.occurs(in: url) else { return }
        warn(field, "the URL seems to contain a variable, but a topology file expands none")
    }

    /// Returns a suffix for an error message about the unknown `word`: a spelling suggestion, or else the list of
    /// `known` choices if there are at most 12. Otherwise it is empty.
    static func hint(for word: String, among known: [String]) -> String {
        let phrase = Suggestion.phrase(for: String(word.prefix(80)), among: known)
        guard phrase.isEmpty, 1...12 ~= known.count else { return phrase }
        return "; expected one of \(known.joined(separator: ", "))"
    }

    func entries(_ field: Field?) -> [Field] {
        guard let field, !field.node.isNull else { return [] }
        guard case .mapping(let entries) = field.node.value else {
            report(.invalid, field, "expected `key: value` pairs")
            return []
        }
        return unique(entries) { $0.key }
    }

    /// Returns `fields` without duplicates, and reports each field whose `name` repeats an earlier field's. Fields for
    /// which `name` returns nil are dropped too.
    func unique(_ fields: [Field], by name: (Field) -> String?) -> [Field] {
        var lines: [String: Int] = [:]
        return fields.filter { field in
            guard let name = name(field) else { return false }
            if let first = lines[name] {
                report(
                    .duplicate, line: field.line,
                    "\"\(name)\" is given twice, first in line \(first)")
                return false
            }
            lines[name] = field.line
            return true
        }
    }

    /// Returns a mapping's non-null fields by key, and reports unknown or missing keys. Keys that start with `x-` are
    /// ignored, so they can hold anchors. With `allowsShorthand`, a scalar stands for the first required key.
    func fields(
        _ field: Field?, required: [String] = [], optional: [String], allowsShorthand: Bool = false
    ) -> [String: Field] {
        guard let field else { return [:] }
        if allowsShorthand, case .scalar = field.node.value { return [required[0]: field] }
        let known = required + optional
        var fields: [String: Field] = [:]
        for entry in entries(field) where !entry.key.hasPrefix("x-") {
            if !known.contains(entry.key) {
                reportUnknown(entry, known: known)
            } else if !entry.node.isNull {
                fields[entry.key] = entry
            } else if !required.contains(entry.key), !Self.mayBeEmpty.contains(entry.key) {
                let advice =
                    entry.key == "backup" ? Self.backupAdvice : "give it a value, or remove the key"
                report(.missing, entry, advice)
            }
        }
        for key in required where fields[key] == nil && (field.node.isMapping || field.node.isNull)
        {
            report(.missing, field, "`\(key)` is required")
        }
        return fields
    }

    private func reportUnknown(_ field: Field, known: [String]) {
        let key = field.key.lowercased()
        if let colon = key.firstIndex(of: ":") {
            report(.syntax, line: field.line, "put a space after \"\(key[...colon])\"")
        } else if ["password", "secret", "access", "seal"].contains(where: { key.contains($0) }) {
            report(
                .secret, field,
                "secrets do not belong in this file; see \"Secrets\" in docs/reference/topology.md")
        } else {
            report(.unknown, field, "unknown key" + Self.hint(for: key, among: known))
        }
    }

    /// Returns up to `limit` elements of a list, each as a field with the list's key, and reports a longer list. A
    /// single value counts as a list of one.
    func elements(_ field: Field?, max limit: Int) -> [Field] {
        guard let field else { return [] }
        guard case .sequence(let nodes) = field.node.value else { return [field] }
        if nodes.count > limit { report(.limit, field, "more than \(limit) entries") }
        return nodes.prefix(limit).map { Field(key: field.key, line: $0.line, node: $0) }
    }

    func text(_ field: Field?, _ rule: TextRule = .any) -> String? {
        guard let field else { return nil }
        guard case .scalar(let text) = field.node.value, !text.isEmpty else {
            report(.invalid, field, "expected a single value")
            return nil
        }
        guard !TextRule.containsPassword(text) else {
            report(.secret, field, "a URL must not contain credentials")
            return nil
        }
        guard let reason = rule.violation(by: text) else { return text }
        let shown = text.count > 80 ? "\(text.prefix(80))..." : text
        report(.invalid, field, rule.mayBeSecret ? "the value \(reason)" : "\"\(shown)\" \(reason)")
        return nil
    }

    /// Parses a setting's value, and returns it in canonical form.
    func value(_ field: Field?, as kind: Setting.Kind) -> String? {
        guard let field, let text = text(field) else { return nil }
        do {
            let value = try SettingValue.parse(text, as: kind)
            if case .bytes = kind, let warning = SizeText.warning(for: text) {
                warn(field, warning)
            }
            return value.writtenWithUnit(as: kind)
        } catch {
            report(.invalid, field, error.message)
            return nil
        }
    }

    func port(_ field: Field?) -> UInt16? {
        value(field, as: .integer(1...65_535)).flatMap { UInt16($0) }
    }

    /// Returns the field's text if it is one of `names`. Otherwise reports a problem and returns nil. `noun`, such as
    /// `host`, is the word for such a name in the message.
    func reference(_ field: Field?, to noun: String, among names: [String]) -> String? {
        guard let field, let name = text(field) else { return nil }
        if names.contains(name) { return name }
        report(
            .unknown, field,
            name.contains(",")
                ? "write a list in brackets: [\(name)]"
                : "there is no \(noun) \"\(name)\"" + Self.hint(for: name, among: names))
        return nil
    }
}
