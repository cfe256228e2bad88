// What stands behind the `=` in a settings file, taken apart.

/// A value with its quotes and its remark. Quotes go around the whole value or one element of a list; within
/// them `#` and `;` are letters like others.
public struct WrittenValue {
    public private(set) var text = ""
    /// What is taken for a remark, with its sign.
    public private(set) var remark: Substring?
    /// A quote is not closed, or text stands behind it.
    public private(set) var hasStrayQuote = false

    private static let closings: [Character: [Character]] = [
        "\"": ["\""], "'": ["'"], "“": ["”"], "„": ["“", "”"], "”": ["”"], "‘": ["’"],
        "‚": ["‘", "’"], "’": ["’"], "«": ["»"], "»": ["«"],
    ]

    public init(_ written: Substring, of setting: Setting) {
        var rest = written.trimmed
        if setting.isList, Self.beginsArray(rest) { rest = rest.dropFirst().trimmed }
        // In front of all `#` begins a remark only when it stands alone: `#1` is a value.
        var isBehindSpace =
            rest.first == ";" && written.first?.isWhitespace == true
            || rest.dropFirst().first?.isWhitespace != false
        var beginsElement = true
        // Up to here white space was quoted.
        var keptCount = 0
        while var character = rest.first {
            if isBehindSpace, SettingsFile.remarkSigns.contains(character) {
                remark = rest
                break
            }
            rest.removeFirst()
            // That of an array, which may have begun lines above.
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

    /// What stands behind a `;` is a remark, and yet there is nothing in it but elements of the list.
    public func hidesElements(of setting: Setting) -> Bool {
        guard setting.isList, let remark, remark.first == ";" else { return false }
        let words = remark.split { $0.isWhitespace || ",;".contains($0) }
        return !words.isEmpty && words.allSatisfy(setting.isElement)
    }

    /// Whether an element may end in front of `rest`.
    private static func isEnd(_ rest: Substring, inList isList: Bool = false) -> Bool {
        guard let next = rest.trimmed.first else { return true }
        return next == "," || isList && next == "]" || SettingsFile.remarkSigns.contains(next)
    }

    /// Whether the element at the end of `text` is one as `[fd00::1` so far.
    private var hasOpenBracket: Bool {
        let element = text.reversed().prefix { $0 != "," }
        return element.count { $0 == "[" } > element.count { $0 == "]" }
    }

    /// Whether `character`, which `rest` follows, stands for a comma: white space or a semicolon in front of
    /// what can only be another element, and what people put at the end of a line.
    private static func parts(
        _ character: Character, _ rest: Substring, _ setting: Setting
    ) -> Bool {
        if rest.isEmpty { return ";\\".contains(character) }
        guard character.isWhitespace || character == ";" else { return false }
        let next = rest.drop(while: \.isWhitespace)
        return setting.isElement(next.prefix { !$0.isWhitespace && !",;".contains($0) })
    }

    /// `[a, b]`, as TOML and YAML have it, and neither `[fd00::1]:7300` nor one without its port.
    private static func beginsArray(_ text: Substring) -> Bool {
        guard text.first == "[" else { return false }
        let inside = text.dropFirst().prefix { $0 != "]" }
        return inside.contains { "\"'[,".contains($0) }
            || !inside.contains("::") && !text.dropFirst(inside.count + 1).hasPrefix("]:")
    }
}
