// Commands that are printed for an operator to paste into a shell.

/// Quotes words for shell commands. Clients choose keys and table names, so every name in a printed
/// command must pass through here. The console's counterpart is in dashboards/console/words.js.
public enum Shell {
    /// `word` as one literal argument for sh, bash, zsh and fish. Control characters are written as
    /// `$'\ooo'`, which needs bash or zsh; keys (escaped as `\xNN`) and table names contain none.
    public static func quote(_ word: String) -> String {
        guard !isLiteral(word) else { return word }
        // By scalar: a combining mark would hide a quote inside a `Character`.
        let scalars = Array(word.unicodeScalars)
        var text = "'"
        for (index, scalar) in scalars.enumerated() {
            // Inside quotes, fish reads a backslash before a quote or a backslash as an escape.
            let isBeforeX = index + 1 < scalars.count && scalars[index + 1] == "x"
            if scalar == "'" || scalar == "\\" && !isBeforeX {
                text += "'\\\(scalar)'"
            } else if EscapedText.isControl(scalar) {
                let octal = String(scalar).utf8.map { "\\" + String($0, radix: 8) }
                text += "'$'\(octal.joined())''"
            } else {
                text.unicodeScalars.append(scalar)
            }
        }
        return text + "'"
    }

    /// A kvctl command line. `command` is its name, such as `node remove`.
    public static func kvctl(_ command: String, _ arguments: String..., flags: [String] = [])
        -> String
    {
        kvctl(words: command.split(separator: " ").map(String.init) + arguments, flags: flags)
    }

    /// Builds a shell-quoted kvctl command line from `words` (the command's name and positional arguments) and `flags`.
    /// If a word looks like a flag, it and the following words are placed after `--`.
    public static func kvctl(words: [String], flags: [String]) -> String {
        let leading = words.prefix { $0.utf8.first != UInt8(ascii: "-") }
        var line = ["kvctl"] + leading + flags
        if leading.count < words.count { line += ["--"] + words[leading.count...] }
        return line.map(quote).joined(separator: " ")
    }

    /// Splits a command line that was built with `quote` back into its unquoted words. Returns nil if `quote` would
    /// have written them differently. Words with control characters are not supported.
    public static func words(in line: String) -> [String]? {
        var words = [""]
        var (isQuoted, isEscaped) = (false, false)
        for scalar in line.unicodeScalars {
            switch scalar {
            case "'" where !isEscaped: isQuoted.toggle()
            case "\\" where !isQuoted && !isEscaped: isEscaped = true
            case " " where !isQuoted: words.append("")
            default:
                words[words.count - 1].unicodeScalars.append(scalar)
                isEscaped = false
            }
        }
        return words.map(quote).joined(separator: " ") == line ? words : nil
    }

    private static func isLiteral(_ word: String) -> Bool {
        var isAfterAlphanumeric = false
        for byte in word.utf8 {
            let isAlphanumeric = 0x30...0x39 ~= byte || 0x61...0x7A ~= byte | 0x20
            // Shells expand `~`, `=` and `%` at the start of a word, and `~` also after `=` or `:`.
            guard
                isAlphanumeric || "_.,:@+/-".utf8.contains(byte)
                    || isAfterAlphanumeric && "~=%".utf8.contains(byte)
            else { return false }
            isAfterAlphanumeric = isAlphanumeric
        }
        return !word.isEmpty
    }
}
