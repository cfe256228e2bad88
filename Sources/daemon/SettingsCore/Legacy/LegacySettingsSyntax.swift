// How the first release read settings files.

/// The legacy value syntax: only `;` starts a trailing comment, quotes are literal, and an indented
/// line continues the previous value. Existing node names and data paths may depend on it.
public struct LegacySettingsSyntax {
    /// The values of the file as release 0.1 parsed them, by `section.key`. A key that is repeated or continued has
    /// several, in file order.
    public private(set) var values: [String: [String]] = [:]
    private var section = ""
    private var key = ""

    mutating func take(_ line: String) {
        let text = line.trimmedAsBefore
        guard let first = text.first, first != "#", first != ";" else { return }
        if !key.isEmpty, line.first?.isSpaceAsBefore == true {
            values[key, default: []].append(Self.value(text))
        } else if first == "[" {
            section = String(text.dropFirst().prefix { $0 != "]" })
            key = ""
        } else if let separator = text.firstIndex(where: { $0 == "=" || $0 == ":" }) {
            let name = text[..<separator].trimmedAsBefore
            key = section.isEmpty ? String(name) : "\(section).\(name)"
            values[key, default: []].append(Self.value(text[text.index(after: separator)...]))
        }
    }

    private static func value(_ text: Substring) -> String {
        var value = ""
        for character in text {
            if character == ";", value.last?.isSpaceAsBefore == true { break }
            value.append(character)
        }
        return String(value.trimmedAsBefore)
    }
}

extension Character {
    fileprivate var isSpaceAsBefore: Bool { isASCII && isWhitespace }
}

extension StringProtocol {
    fileprivate var trimmedAsBefore: SubSequence {
        var text = self[...].drop(while: \.isSpaceAsBefore)
        while text.last?.isSpaceAsBefore == true { text.removeLast() }
        return text
    }
}
