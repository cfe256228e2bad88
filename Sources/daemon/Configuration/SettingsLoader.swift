import Glibc
import KVBase
import TextDecoding

/// Reads a program's settings from its defaults, file, credentials, environment and flags; later ones override. Beside
/// the declared settings it understands `--config PATH` (and `PROGRAM_CONFIG`), `--check-config`, `--help` and
/// `--version`.
public struct SettingsLoader: Sendable {
    public enum Outcome: Sendable {
        case settings(Settings)
        /// `--check-config` was given, so the settings are only to be reported.
        case check(Settings)
        /// Text to print on standard output before exiting with 0.
        case print(String)
    }

    public let program: String
    public let version: String
    /// The one-sentence description of the program for `--help`.
    public let summary: String
    public let settings: [Setting]

    private var spellings: [Setting.Spelling] { settings.flatMap(\.spellings) }

    public init(program: String, version: String, summary: String, settings: [Setting]) {
        self.program = program
        self.version = version
        self.summary = summary
        self.settings = settings
        for setting in settings {
            let isDefaultRight: Bool
            do throws(DatabaseError) {
                if let value = setting.defaultValue {
                    _ = try SettingValue.parse(value, as: setting.kind)
                }
                isDefaultRight = true
            } catch {
                isDefaultRight = false
            }
            precondition(
                isDefaultRight, "internal error: the default value of \(setting.name) is invalid")
        }
    }

    /// Reads all layers. `arguments` starts with the program's name. Throws with every problem
    /// found, not only the first.
    public func load(arguments: [String], environment: [String: String])
        throws(ConfigurationError) -> Outcome
    {
        let flags = try parseFlags(Array(arguments.dropFirst()))
        if flags.wantsHelp { return .print(help()) }
        if flags.wantsVersion { return .print("\(program) \(version)\n") }

        var problems: [String] = []
        var warnings: [String] = []
        var entries = settings.map { setting in
            Settings.Entry(
                setting: setting,
                value: setting.defaultValue.flatMap { text in
                    try? SettingValue.parse(text, as: setting.kind)
                }, origin: .builtIn)
        }
        if let path = flags.config ?? environment[variable(named: "config")] {
            try applyFile(path, &entries, &problems, &warnings)
        }
        if let directory = environment["CREDENTIALS_DIRECTORY"] {
            applyCredentials(directory, &entries, &problems)
        }
        applyEnvironment(environment, &entries, &problems)
        for (index, flag, text) in flags.values {
            apply(text, .flag(flag), &entries[index], &problems)
        }
        // A setting with an invalid value is present, and has been reported already.
        for entry in entries
        where entry.setting.isRequired && entry.value == nil && entry.origin == .builtIn {
            let setting = entry.setting
            problems.append(
                "\(setting.name) is required: set it in the file, by"
                    + " \(setting.variable(program: program)) or by \(setting.flag)")
        }
        for entry in entries where entry.setting.isRequired && entry.value == .list([]) {
            problems.append("\(entry.origin): \(entry.setting.name): a value is required")
        }
        guard problems.isEmpty else {
            throw ConfigurationError(problems, exitCode: .configuration)
        }
        warnings += entries.compactMap(\.warning)
        let result = Settings(entries: entries, warnings: warnings)
        return flags.wantsCheck ? .check(result) : .settings(result)
    }

    /// The environment that the process was started with.
    public static func processEnvironment() -> [String: String] {
        var content: Bytes = []
        let descriptor = open("/proc/self/environ", O_RDONLY | O_CLOEXEC)
        guard descriptor >= 0 else { return [:] }
        defer { close(descriptor) }
        var buffer: Bytes = Array(repeating: 0, count: 64 << 10)
        while case let count = read(descriptor, &buffer, buffer.count), count > 0 {
            content.append(contentsOf: buffer[..<count])
        }
        var environment: [String: String] = [:]
        for part in content.split(separator: 0) {
            guard let equals = part.firstIndex(of: UInt8(ascii: "=")) else { continue }
            let name = String(decoding: part[..<equals], as: UTF8.self)
            environment[name] = String(decoding: part[(equals + 1)...], as: UTF8.self)
        }
        return environment
    }

    // MARK: Layers

    private func applyFile(
        _ path: String, _ entries: inout [Settings.Entry], _ problems: inout [String],
        _ warnings: inout [String]
    ) throws(ConfigurationError) {
        let file = try SettingsFile(path: path, settings: settings)
        warnings += file.warnings
        var seen: Set<Int> = []
        for item in file.entries {
            let (name, origin) = (item.name, Settings.Origin.file(path: path, line: item.line))
            guard let index = settings.firstIndex(where: { $0.name == name }) else {
                let hint =
                    section(of: item.key)
                    ?? Suggestion.phrase(for: name, among: spellings.map(\.name))
                problems.append("\(origin): unknown setting \"\(name)\"\(hint)")
                continue
            }
            let setting = settings[index]
            let written = WrittenValue(item.written, of: setting)
            if written.hasStrayQuote, !setting.isSecret {
                let why =
                    "\(origin): \(name): a quoted value must end with its closing quote"
                // A string may begin with a quote character, as 's-Hertogenbosch does, so it only gets a warning.
                guard case .string = setting.kind else {
                    entries[index].origin = origin
                    problems.append(why)
                    continue
                }
                warnings.append(why)
            }
            if setting.isSecret, let remark = written.remark {
                warnings.append(
                    "\(origin): \(name): the text after the \(remark.prefix(1)) is treated as a"
                        + " comment; if it belongs to the value, put the whole value in quotes")
            }
            if written.hidesElements(of: setting) {
                warnings.append(
                    "\(origin): \(name): the text after the ; is treated as a comment; separate"
                        + " list elements with commas")
            }
            let isFirst = seen.insert(index).inserted
            guard isFirst || setting.isList else {
                let alias = setting.alias.map { " (alias \($0))" } ?? ""
                problems.append(
                    "\(origin): \(name)\(alias) is given twice; set it once, on a single line")
                continue
            }
            let before = isFirst ? nil : entries[index].value
            let rawTexts = entries[index].rawTexts + [String(item.written)]
            apply(written.text, origin, &entries[index], &problems)
            entries[index].rawTexts = rawTexts
            if case .list(let earlier)? = before, case .list(let more)? = entries[index].value {
                entries[index].value = .list(earlier + more)
            }
        }
    }

    /// Returns a hint to append to the error for an unknown key in the file: the section where the key belongs, or that
    /// it is a section's name. Returns nil if neither applies.
    private func section(of key: String) -> String? {
        if spellings.contains(where: { $0.name == key }) {
            return "; \"\(key)\" belongs above the first [section]"
        }
        if spellings.contains(where: { $0.section == key }) {
            return "; a section is written [\(key)]"
        }
        let homes = spellings.filter { $0.key == key }.map { "[\($0.section)]" }
        return homes.isEmpty
            ? nil : "; \"\(key)\" belongs under \(homes.joined(separator: " or "))"
    }

    /// Applies the credentials that systemd passed, one file each; see systemd.exec(5).
    private func applyCredentials(
        _ directory: String, _ entries: inout [Settings.Entry], _ problems: inout [String]
    ) {
        for index in entries.indices where entries[index].setting.isCredential {
            let setting = entries[index].setting
            let paths = setting.spellings.map { "\(directory)/\($0.name)" }
                .filter { (path: String) in access(path, F_OK) == 0 }
            guard let path = onlySource(paths, of: setting, &problems) else { continue }
            applySecret(at: path, .credential(path: path), &entries[index], &problems)
        }
    }

    /// Applies the variables that name a setting or the file of a secret, and reports all others that have the
    /// program's prefix.
    private func applyEnvironment(
        _ environment: [String: String], _ entries: inout [Settings.Entry],
        _ problems: inout [String]
    ) {
        var known = [variable(named: "config")]
        for index in entries.indices {
            let setting = entries[index].setting
            let direct = setting.spellings.map { $0.variable(program: program) }
            let files = setting.isCredential ? direct.map { $0 + "_FILE" } : []
            known += direct + files
            let given = (direct + files).filter { environment[$0] != nil }
            guard let name = onlySource(given, of: setting, &problems), let text = environment[name]
            else { continue }
            if files.contains(name) {
                applySecret(at: text, .environment(variable: name), &entries[index], &problems)
            } else {
                apply(text, .environment(variable: name), &entries[index], &problems)
            }
        }
        let prefix = variable(named: "")
        for (name, value) in environment.sorted(by: { $0.key < $1.key })
        where name.hasPrefix(prefix) && !known.contains(name)
            && !ServiceLinks.contains(name, value: value)
        {
            let nearest = Suggestion.nearest(to: name, among: known)
            problems.append(
                "unknown environment variable \(name)"
                    + (nearest.map { "; the nearest known one is \($0.word)" } ?? ""))
        }
    }

    private func variable(named name: String) -> String { "\(program)_\(name)".uppercased() }

    /// Gives a path setting the `path` of a secret's file, and any other setting the secret in it.
    private func applySecret(
        at path: String, _ origin: Settings.Origin, _ entry: inout Settings.Entry,
        _ problems: inout [String]
    ) {
        guard !entry.setting.isPath else { return apply(path, origin, &entry, &problems) }
        let prefix = origin == .credential(path: path) ? "" : "\(origin): "
        let content: Bytes
        do throws(ConfigurationError) {
            content = try SettingsFile.content(of: path)
        } catch {
            problems += error.messages.map { prefix + $0 }
            return
        }
        do throws(SecretText.Problem) {
            apply(try SecretText.line(of: content), origin, &entry, &problems)
        } catch {
            problems.append("\(prefix)\(path) \(error.message)")
        }
    }

    /// Returns the first of `sources`, the environment variables or credential files that set `setting`. If there are
    /// several, such as its name and its alias, it reports a problem, because none takes precedence.
    private func onlySource(_ sources: [String], of setting: Setting, _ problems: inout [String])
        -> String?
    {
        if sources.count > 1 {
            problems.append(
                "\(sources.joined(separator: " and ")) both set \(setting.name); remove one")
        }
        return sources.first
    }

    private func apply(
        _ text: String, _ origin: Settings.Origin, _ entry: inout Settings.Entry,
        _ problems: inout [String]
    ) {
        do throws(DatabaseError) {
            entry.origin = origin
            entry.rawTexts = []
            if entry.setting.isSecret, text.isEmpty {
                throw DatabaseError(.invalidRequest, "a secret must not be empty")
            }
            entry.value = try SettingValue.parse(text, as: entry.setting.kind)
            if case .bytes = entry.setting.kind {
                let name = entry.setting.name
                entry.warning = SizeText.warning(for: text).map { "\(origin): \(name): \($0)" }
            }
        } catch {
            let shown = entry.setting.isSecret ? "(secret)" : text
            let value = shown.count > 80 ? "\(shown.prefix(80))..." : shown
            problems.append("\(origin): \(entry.setting.name) = \"\(value)\": \(error.message)")
        }
    }

    // MARK: Flags

    private struct Flags {
        var config: String?
        var wantsHelp = false
        var wantsVersion = false
        var wantsCheck = false
        /// The setting flags, in the order given. `index` is the setting's position among the
        /// declared ones.
        var values: [(index: Int, flag: String, text: String)] = []
    }

    private func parseFlags(_ arguments: [String]) throws(ConfigurationError) -> Flags {
        var flags = Flags()
        var rest = arguments[...]
        while let argument = rest.popFirst() {
            guard argument.hasPrefix("--") else {
                if argument == "-h" {
                    flags.wantsHelp = true
                    continue
                }
                throw usage("unexpected argument \"\(argument)\"")
            }
            var name = argument
            var value: String?
            if let equals = argument.firstIndex(of: "=") {
                name = String(argument[..<equals])
                value = String(argument[argument.index(after: equals)...])
            }
            switch name {
            case "--help": flags.wantsHelp = true
            case "--version": flags.wantsVersion = true
            case "--check-config": flags.wantsCheck = true
            case "--config":
                guard let path = value ?? Self.value(from: &rest) else {
                    throw usage("--config needs a path")
                }
                flags.config = path
            default:
                if let index = settings.firstIndex(where: { $0.hasFlag(name) }) {
                    // A boolean flag needs no value, but takes a following `true` or `false`.
                    let takesNext =
                        !settings[index].isBoolean || ["true", "false"].contains(rest.first)
                    if value == nil, takesNext { value = Self.value(from: &rest) }
                    guard let text = value ?? (settings[index].isBoolean ? "true" : nil) else {
                        throw usage(FlagValue.missing(for: name, before: rest))
                    }
                    flags.values.append((index, name, text))
                } else if value == nil, name.hasPrefix("--no-"),
                    let index = settings.firstIndex(where: {
                        $0.isBoolean && $0.hasFlag("--" + name.dropFirst(5))
                    })
                {
                    flags.values.append((index, "--" + name.dropFirst(5), "false"))
                } else {
                    let known =
                        spellings.map(\.flag) + [
                            "--config", "--check-config", "--help", "--version",
                        ]
                    throw usage("unknown flag \(name)\(Suggestion.phrase(for: name, among: known))")
                }
            }
        }
        return flags
    }

    private static func value(from rest: inout ArraySlice<String>) -> String? {
        FlagValue.take(from: &rest) { $0 == "-h" }
    }

    private func usage(_ why: String) -> ConfigurationError {
        ConfigurationError(["\(why) (see \(program) --help)"], exitCode: .usage)
    }

    // MARK: Help

    private func help() -> String {
        var text = """
            \(program): \(summary)

            Usage: \(program) [--config PATH] [--SETTING VALUE ...]
              --config PATH     read settings from this INI file
              --check-config    check all settings, print them with their origin, and exit
              --version         print the version and exit
              --help            print this text and exit

            A setting section.key is written as `key = value` under [section] in the file, as
            \(program.uppercased())_SECTION_KEY in the environment and as --section-key on the command
            line; the later ones override. For those marked [credential] the file section.key in the
            directory CREDENTIALS_DIRECTORY (systemd's LoadCredential=) comes after the INI file: its
            content, or its path for a PATH setting. \(program.uppercased())_SECTION_KEY_FILE may name such a
            file too. SIGHUP reloads the settings: those marked [reload] take effect, the others wait
            for the next start. An alias works wherever the name does.

            Settings:

            """
        for setting in settings {
            var words = HelpLayout.words(setting.help)
            if let value = setting.defaultValue {
                if !value.isEmpty { words.append("[default: \(value)]") }
            } else if setting.isRequired {
                words.append("[required]")
            }
            if let alias = setting.alias { words.append("[alias: \(alias)]") }
            if setting.isCredential { words.append("[credential]") }
            if setting.reloads { words.append("[reload]") }
            text += "  \(setting.flag) \(setting.placeholder)\n"
            for line in HelpLayout.fill(words, columns: HelpLayout.width - 6) {
                text += "      \(line)\n"
            }
        }
        return text
    }
}
