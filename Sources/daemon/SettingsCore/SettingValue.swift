import KVBase

/// The parsed and validated value of a setting.
public enum SettingValue: Hashable, Sendable {
    case text(String)
    case integer(Int)
    case duration(Nanoseconds)
    case boolean(Bool)
    case list([String])

    /// Parses `text` as `kind`. Throws `invalidRequest` with only the reason, to which the caller
    /// adds where the value came from.
    public static func parse(_ text: String, as kind: Setting.Kind) throws(DatabaseError)
        -> SettingValue
    {
        switch kind {
        case .integer, .bytes, .duration, .address, .boolean, .path, .choice:
            guard !text.isEmpty else { throw refuse("a value is required") }
        case .string, .list, .addressList: break
        }
        switch kind {
        case .string:
            return .text(text)
        case .path:
            guard !text.utf8.contains(0) else { throw refuse("not a valid path") }
            return .text(text)
        case .integer(let range):
            guard let value = Int(text) else { throw refuse("not a whole number") }
            guard range.contains(value) else {
                throw refuse(
                    "out of range: must be from \(range.lowerBound) to \(range.upperBound)")
            }
            return .integer(value)
        case .bytes(let range):
            let value: UInt64
            do { value = try SizeText.parse(text) } catch { throw refuse(SizeText.explain(error)) }
            guard let value = Int(exactly: value), range.contains(value) else {
                throw refuse(
                    "out of range: must be from \(range.lowerBound) to \(range.upperBound) bytes")
            }
            return .integer(value)
        case .duration(let range):
            let value: Nanoseconds
            do {
                value = try DurationText.parse(text == "0" ? "0s" : text)
            } catch {
                throw refuse(DurationText.explain(error))
            }
            guard range.contains(value) else {
                throw refuse(
                    "out of range: must be from \(DurationText.write(range.lowerBound)) to "
                        + DurationText.write(range.upperBound))
            }
            return .duration(value)
        case .address:
            try checkAddress(text)
            return .text(text)
        case .boolean:
            switch text.lowercased() {
            case "true", "yes", "on", "1": return .boolean(true)
            case "false", "no", "off", "0": return .boolean(false)
            default: throw refuse("must be true or false")
            }
        case .choice(let words):
            guard let word = words.first(where: { $0.lowercased() == text.lowercased() }) else {
                let hint = Suggestion.phrase(for: text, among: words)
                throw refuse("must be one of \(words.joined(separator: ", "))\(hint)")
            }
            return .text(word)
        case .list:
            return .list(split(text))
        case .addressList:
            let parts = split(text)
            for part in parts { try checkAddress(part) }
            return .list(parts)
        }
    }

    /// Formats the value as a user would write it, in a form that every release reads.
    public func written(as kind: Setting.Kind) -> String {
        switch self {
        case .text(let text): return text
        case .integer(let value):
            guard case .bytes = kind else { return String(value) }
            for (unit, factor) in SizeText.units.reversed() where unit.hasSuffix("iB") {
                if value > 0, UInt64(value) % factor == 0 {
                    return "\(UInt64(value) / factor)\(unit)"
                }
            }
            return String(value)
        case .duration(let value): return DurationText.write(value)
        case .boolean(let value): return value ? "true" : "false"
        case .list(let parts): return parts.joined(separator: ",")
        }
    }

    /// Formats the value like `written`, but gives every nonzero size a unit, since the parser warns about a size
    /// without one.
    public func writtenWithUnit(as kind: Setting.Kind) -> String {
        let text = written(as: kind)
        guard case .bytes = kind, let count = UInt64(text), count > 0 else { return text }
        return SizeText.write(count)
    }

    // MARK: Parts

    private static func split(_ text: String) -> [String] {
        text.split(separator: ",").map { String($0.trimmed) }.filter { !$0.isEmpty }
    }

    static func isAddress(_ text: String) -> Bool { (try? checkAddress(text)) != nil }

    /// Throws unless `text` has the form `host:port` or `[v6]:port`. It does not resolve the host.
    private static func checkAddress(_ text: String) throws(DatabaseError) {
        guard !text.contains(where: { $0.isWhitespace || $0 == ";" }) else {
            throw refuse(
                "an address must be host:port, without spaces; separate several with commas")
        }
        guard let colon = text.lastIndex(of: ":"), text.last != "]" else {
            throw refuse("an address must be host:port")
        }
        let port = text[text.index(after: colon)...]
        let host = text[..<colon]
        guard !host.contains("://"), !port.contains("/") else {
            throw refuse("an address must be host:port, without http:// and without /")
        }
        guard !port.isEmpty, port.utf8.allSatisfy({ (0x30...0x39).contains($0) }),
            UInt16(port) != nil
        else { throw refuse("the port is not a number from 0 to 65535") }
        let isBracketed = host.hasPrefix("[") && host.hasSuffix("]") && host.contains(":")
        guard isBracketed || !host.contains(where: { "[]:".contains($0) }) else {
            throw refuse(
                "brackets are required for IPv6 addresses and invalid for others, as in [::1]:7000")
        }
        guard !host.utf8.contains(where: { $0 <= 0x20 || $0 >= 0x7F }) else {
            throw refuse("the host name contains an invalid character")
        }
    }

    private static func refuse(_ why: String) -> DatabaseError {
        DatabaseError(.invalidRequest, why)
    }
}
