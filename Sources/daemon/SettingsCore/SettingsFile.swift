/// A parsed settings file: sections, `key = value` lines, and comments after `#` or `;`. A list may
/// continue in indented lines, in lines that begin with `- `, and after a final `\`.
public struct SettingsFile {
    /// One line with a value.
    public struct Entry {
        /// The name as `section.key`, in lower case.
        public let name: String
        /// The key as it is written in the line.
        public let key: String
        /// The text after the `=`, including white space.
        public let written: Substring
        public let line: Int
    }

    public private(set) var entries: [Entry] = []
    /// Warnings about lines that are irregular and have no effect.
    public private(set) var warnings: [String] = []

    public init(_ content: String, path: String, settings: [Setting]) throws(ConfigurationError) {
        var section = ""
        var above: (setting: Setting, written: Substring)?
        for (index, raw) in TextLines.split(content).enumerated() {
            let line = TextLines.plain(raw)
            let text = line.trimmed
            guard let first = text.first, !Self.remarkSigns.contains(first) else { continue }
            func refuse(_ why: String) -> ConfigurationError {
                ConfigurationError(["\(path):\(index + 1): \(why)"], exitCode: .configuration)
            }
            let list = above.flatMap { $0.setting.isList ? $0 : nil }
            // The end of an array over several lines.
            if first == "]", list != nil { continue }
            let isItem = list != nil && text.hasPrefix("- ")
            let isBelowList =
                isItem || list != nil && line.first?.isWhitespace == true
                || list?.written.trimmed.last == "\\"
            // Below a list `[fd00::1]:7300` is an address.
            let isAddress = isBelowList && text.drop { $0 != "]" }.hasPrefix("]:")
            if first == "[", !isAddress {
                guard let end = text.firstIndex(of: "]") else {
                    throw refuse("the section header has no closing ]")
                }
                section = text[text.index(after: text.startIndex)..<end].trimmed.lowercased()
                above = nil
                let rest = text[text.index(after: end)...].trimmed
                if let sign = rest.first, !Self.remarkSigns.contains(sign) {
                    warnings.append(
                        "\(path):\(index + 1): \"\(rest)\" after the section header has no"
                            + " effect: put it on a line of its own")
                }
                continue
            }
            let separator = text.firstIndex { $0 == "=" || $0 == ":" }
            let key = text[..<(separator ?? text.endIndex)].trimmed.lowercased()
            let name = section.isEmpty ? key : "\(section).\(key)"
            let setting =
                separator == nil
                ? nil
                // A key may have the name of its section in front.
                : settings.first { $0.hasName(name) }
                    ?? settings.first { $0.hasName(key) && key.contains(".") }
            if let list, isBelowList,
                isItem || setting == nil && Self.isElement(text, separator, below: list)
            {
                let written = isItem ? text.dropFirst(2) : text
                above = (list.setting, written)
                entries.append(
                    Entry(name: list.setting.name, key: key, written: written, line: index + 1))
                continue
            }
            guard let separator else {
                throw refuse("syntax error: expected [section] or key = value")
            }
            let written = text[text.index(after: separator)...]
            above = setting.map { (setting: $0, written: written) }
            entries.append(
                Entry(name: setting?.name ?? name, key: key, written: written, line: index + 1))
        }
    }

    static let remarkSigns: [Character] = ["#", ";"]

    /// Whether the line `text` continues the list setting above it, rather than being a setting with a misspelled name.
    /// `separator` is the position of its first `=` or `:`, if any.
    private static func isElement(
        _ text: Substring, _ separator: Substring.Index?,
        below list: (setting: Setting, written: Substring)
    ) -> Bool {
        guard let separator else { return true }
        guard text[separator] == ":" else {
            let list = WrittenValue(list.written, of: list.setting).text
            return list.isEmpty || list.contains("=")
        }
        // As in `host:port`.
        return text[text.index(after: separator)...].first?.isWhitespace == false
    }
}

extension StringProtocol {
    /// The text without leading and trailing white space.
    var trimmed: SubSequence {
        var text = self[...].drop(while: \.isWhitespace)
        while text.last?.isWhitespace == true { text.removeLast() }
        return text
    }
}
