// What stands behind the `=` in a settings file, taken apart.

/// Parses a value in a settings file, with its quotes and trailing comment. Quotes enclose the
/// whole value or one list element, and make `#` and `;` ordinary characters.
public struct WrittenValue {
    public private(set) var text = ""
    /// The text that is read as a comment, including its `#` or `;`.
    public private(set) var remark: Substring?
    /// Whether a quote is unclosed, or followed by text.
    public private(set) var hasStrayQuote = false

    private static let closings: [Character: [Character]] = [
        "\"": ["\""], "'": ["'"], "“": ["”"], "„": ["“", "”"], "”": ["”"], "‘": ["’"],
        "‚": ["‘", "’"], "’": ["’"], "«": ["»"], "»": ["«"],
    ]

    public init(_ written: Substring, of setting: Setting) {
        var rest = written.trimmed
        if setting.isList, Self.beginsArray(rest) { rest = rest.dropFirst().trimmed }
        // At the start of a value, `#` begins a comment only if it stands alone: `#1` is a value.
        var isBehindSpace =
            rest.first == ";" && written.first?.isWhitespace == true
            || rest.dropFirst().first?.isWhitespace != false
        var beginsElement = true
        // The length of `text` up to the end of the last quoted part, which is not trimmed.
        var keptCount = 0
        while var character = rest.first {
            if isBehindSpace, SettingsFile.remarkSigns.contains(character) {
                remark = rest
                break
            }
            rest.removeFirst()
            // This bracket closes an array, which may have begun on an earlier line.
            if setting.isList, character == "]", Self.isEnd(rest), !hasOpenBracket { continue }
            if setting.isList, !beginsElement || character == "\\",
                Self.parts(character, rest, setting)
            {
                character = ","
            }
            if beginsElement, let closings = Self.closings[character] {
                if let end = rest.firstIndex(where: closings.contains),
                    Self.isEnd(rest[rest.index(after: end)...], inList: setting.isList)
                {
                    text += rest[..<end]
                    keptCount = text.count
                    rest = rest[rest.index(after: end)...]
                    (beginsElement, isBehindSpace) = (false, false)
                    continue
                }
                hasStrayQuote = true
            }
            text.append(character)
            isBehindSpace = character.isWhitespace
            beginsElement = character == "," || beginsElement && isBehindSpace
        }
        while text.count > keptCount, text.last?.isWhitespace == true { text.removeLast() }
    }

    /// Whether a list's trailing `;` comment consists only of words that look like list elements, which suggests that
    /// the user meant `;` as a separator.
    public func hidesElements(of setting: Setting) -> Bool {
        guard setting.isList, let remark, remark.first == ";" else { return false }
        let words = remark.split { $0.isWhitespace || ",;".contains($0) }
        return !words.isEmpty && words.allSatisfy(setting.isElement)
    }

    /// Whether a value or list element may end just before `rest`: apart from white space, it is empty or begins with a
    /// comma, a comment or, in a list, `]`.
    private static func isEnd(_ rest: Substring, inList isList: Bool = false) -> Bool {
        guard let next = rest.trimmed.first else { return true }
        return next == "," || isList && next == "]" || SettingsFile.remarkSigns.contains(next)
    }

    /// Whether the last element of `text` has an unclosed bracket, as in `[fd00::1`.
    private var hasOpenBracket: Bool {
        let element = text.reversed().prefix { $0 != "," }
        return element.count { $0 == "[" } > element.count { $0 == "]" }
    }

    /// Whether `character`, followed by `rest`, separates elements like a comma: white space or a
    /// semicolon before what can only be another element, or punctuation at the end of a line.
    private static func parts(
        _ character: Character, _ rest: Substring, _ setting: Setting
    ) -> Bool {
        if rest.isEmpty { return ";\\".contains(character) }
        guard character.isWhitespace || character == ";" else { return false }
        let next = rest.drop(while: \.isWhitespace)
        return setting.isElement(next.prefix { !$0.isWhitespace && !",;".contains($0) })
    }

    /// Whether the text starts an array such as `[a, b]`, rather than an IPv6 address.
    private static func beginsArray(_ text: Substring) -> Bool {
        guard text.first == "[" else { return false }
        let inside = text.dropFirst().prefix { $0 != "]" }
        return inside.contains { "\"'[,".contains($0) }
            || !inside.contains("::") && !text.dropFirst(inside.count + 1).hasPrefix("]:")
    }
}
