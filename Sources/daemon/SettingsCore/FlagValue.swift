// The value of a flag on a command line.

public enum FlagValue {
    /// Removes and returns the next word as a flag's value. Returns nil if there is none, or if the word is itself a
    /// flag, as happens when a shell variable before it is unset. Every word with two leading dashes counts as a flag,
    /// so that a misspelled one does too. `isShortFlag` recognizes those with one dash.
    public static func take(from rest: inout ArraySlice<String>, isShortFlag: (String) -> Bool)
        -> String?
    {
        guard let word = rest.first, !word.hasPrefix("--"),
            !isShortFlag(String(word.prefix { $0 != "=" }))
        else { return nil }
        return rest.popFirst()
    }

    /// The words of a command line that give `flag` this `value`, even if it looks like a flag.
    public static func words(_ flag: String, _ value: String) -> [String] {
        let name = value.prefix { $0 != "=" }
        let resemblesFlag = name.hasPrefix("--") || name.hasPrefix("-") && name.count == 2
        return resemblesFlag ? ["\(flag)=\(value)"] : [flag, value]
    }

    /// The message for a `flag` that got no value from the words `rest`. It does not quote the next word, which may be a
    /// password.
    public static func missing(for flag: String, before rest: ArraySlice<String>) -> String {
        "\(flag) needs a value"
            + (rest.isEmpty
                ? "" : ", but a flag follows it; if that is the value, write \(flag)=VALUE")
    }
}
