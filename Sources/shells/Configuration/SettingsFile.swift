// The settings file, as people type and save it.

import Glibc
import KVBase

/// Sections, `key = value`, and remarks behind `#` or `;`, on lines of their own or behind a space. A list
/// may go on in indented lines, in lines that begin with `- `, and behind a line that ends in `\`.
struct SettingsFile {
    /// One line with a value.
    struct Entry {
        /// `section.key`, in small letters.
        let name: String
        /// As it stands in the line.
        let key: String
        /// What stands behind the `=`, white space included.
        let written: Substring
        let line: Int
    }

    private(set) var entries: [Entry] = []
    private(set) var former = LegacySettingsSyntax()
    /// What is not as it should be, and has no effect.
    private(set) var warnings: [String] = []

    /// Reads the file at `path`, for a program with these `settings`.
    init(path: String, settings: [Setting]) throws(ConfigurationError) {
        try self.init(Self.content(of: path), path: path, settings: settings)
    }

    init(_ content: Bytes, path: String, settings: [Setting]) throws(ConfigurationError) {
        var section = ""
        var above: (setting: Setting, written: Substring)?
        for (index, raw) in try Self.lines(content, path: path).enumerated() {
            former.take(raw)
            let line = Self.plain(raw)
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

    /// Whether an indented line is more of the list above rather than a setting with a mistake in its name.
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

    // MARK: Text

    /// The bytes of a file of a megabyte at most.
    static func content(of path: String) throws(ConfigurationError) -> Bytes {
        func failure() -> ConfigurationError {
            ConfigurationError(
                ["\(path): \(String(cString: strerror(errno)))"], exitCode: .configuration)
        }
        let descriptor = open(path, O_RDONLY | O_CLOEXEC)
        guard descriptor >= 0 else { throw failure() }
        defer { close(descriptor) }
        var content: Bytes = []
        var buffer: Bytes = Array(repeating: 0, count: 64 << 10)
        while true {
            let count = Glibc.read(descriptor, &buffer, buffer.count)
            guard count >= 0 else { throw failure() }
            if count == 0 { break }
            content.append(contentsOf: buffer[..<count])
            guard content.count <= 1 << 20 else {
                throw ConfigurationError(
                    ["\(path): larger than 1 MiB, the limit for a configuration file"],
                    exitCode: .configuration)
            }
        }
        return content
    }

    /// The lines of a text in UTF-8 or UTF-16, whatever ends them.
    private static func lines(_ content: Bytes, path: String) throws(ConfigurationError) -> [String]
    {
        let content = utf8(content)
        var lines: [String] = []
        var start = 0
        for place in 0...content.count {
            let isEnd = place == content.count
            guard isEnd || content[place] == 0x0A || content[place] == 0x0D else { continue }
            // The second half of a line's end.
            if !isEnd, content[place] == 0x0A, place > 0, content[place - 1] == 0x0D {
                start = place + 1
                continue
            }
            let line = content[start..<place]
            start = place + 1
            let isRemark = line.first { $0 != 0x20 && $0 != 0x09 }.map { $0 == 0x23 || $0 == 0x3B }
            guard !line.contains(0), let text = String(validating: line, as: UTF8.self) else {
                // What nobody reads may be in whatever code.
                guard isRemark == true else {
                    throw ConfigurationError(
                        ["\(path):\(lines.count + 1): not UTF-8 text; save the file as UTF-8"],
                        exitCode: .configuration)
                }
                lines.append("")
                continue
            }
            lines.append(text)
        }
        return lines
    }

    /// Without the mark that may stand in front; UTF-16 is known by it, or by its first letter.
    private static func utf8(_ content: Bytes) -> Bytes {
        if content.starts(with: [0xEF, 0xBB, 0xBF]) { return Bytes(content.dropFirst(3)) }
        guard content.count >= 2, content.count % 2 == 0 else { return content }
        let isLittle: Bool
        switch (content[0], content[1]) {
        case (0xFF, 0xFE): isLittle = true
        case (0xFE, 0xFF): isLittle = false
        case (1..., 0): isLittle = true
        case (0, 1...): isLittle = false
        default: return content
        }
        let units = stride(from: 0, to: content.count, by: 2).map { place in
            let (first, second) = (UInt16(content[place]), UInt16(content[place + 1]))
            return isLittle ? second << 8 | first : first << 8 | second
        }
        let text = String(decoding: units, as: UTF16.self)
        return Bytes((text.first == "\u{FEFF}" ? String(text.dropFirst()) : text).utf8)
    }

    /// With plain spaces for those that do not break, and without what nobody sees.
    private static func plain(_ line: String) -> String {
        guard !line.utf8.allSatisfy({ $0 < 0x80 }) else { return line }
        var plain = String.UnicodeScalarView()
        for scalar in line.unicodeScalars {
            switch scalar {
            case "\u{FEFF}", "\u{200B}", "\u{2060}", "\u{AD}": continue
            default: plain.append(scalar.properties.isWhitespace && scalar != "\t" ? " " : scalar)
            }
        }
        return String(plain)
    }
}

extension StringProtocol {
    /// Without white space at both ends.
    var trimmed: SubSequence {
        var text = self[...].drop(while: \.isWhitespace)
        while text.last?.isWhitespace == true { text.removeLast() }
        return text
    }
}
