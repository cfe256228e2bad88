// How a file on a host differs from the generated one.

import SettingsCore

extension DesiredFile {
    private static let differenceLinesMax = 40

    /// Returns the lines of a diff, in which `-` marks what the host has and `+` what replaces it. Settings are
    /// compared by meaning, and those that may be secrets are masked.
    func difference(from found: FileFacts) -> [String] {
        let old = found.text ?? ""
        var lines: [String] = []
        if let settings {
            guard let before = DaemonSettings(settings.role, text: old) else {
                return ["- (a file with a syntax error)"]
            }
            for name in settings.changes(from: before) {
                let isShown = SettingsCatalog.setting(name, of: settings.role)?.isSecret == false
                if let value = before.values[name] {
                    lines.append("- \(name) = \(isShown ? value : "***")")
                }
                if let value = settings.values[name] { lines.append("+ \(name) = \(value)") }
            }
        } else {
            let before = old.split(whereSeparator: \.isNewline)
            let after = content.split(whereSeparator: \.isNewline)
            let common = Set(before).intersection(after)
            lines += before.filter { !common.contains($0) }.map { line in
                // A line that someone added may hold a password, as in `stats auth` or `Environment=`.
                let keyword = line.drop { " \t-".contains($0) }.prefix { !" \t=:".contains($0) }
                let isShown = found.origin == .deployed || kind == .socket
                return isShown ? "- \(line)" : "- \(line[..<keyword.endIndex]) ***"
            }
            lines += after.filter { !common.contains($0) }.map { "+ \($0)" }
        }
        let omitted = lines.count - Self.differenceLinesMax
        return omitted > 1 ? lines.dropLast(omitted) + ["(\(omitted) more lines)"] : lines
    }
}
