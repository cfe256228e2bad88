// Parses and validates the arguments and flags of a command.

import Glibc
import KVBase
import Quantities
import SettingsCore
import Synchronization

/// The parsed arguments and flags of one run of a command.
struct Invocation {
    let command: Command
    private(set) var positionals: [String] = []
    private var flags: [String: [String]] = [:]
    private static let warnings = Mutex<Set<String>>([])

    /// Parses `words`, the arguments and flags after the command's name. Throws a usage error if they do not match the
    /// command's declaration.
    init(_ command: Command, _ words: [String]) throws(Failure) {
        self.command = command
        var rest = words[...]
        var flagsEnded = false
        while let word = rest.popFirst() {
            if flagsEnded || word == "-" || !word.hasPrefix("-") || Self.isNumber(word) {
                positionals.append(word)
            } else if word == "--" {
                flagsEnded = true
            } else {
                try parseFlag(word, &rest)
            }
        }
        guard !has("help") else { return }
        let required = command.positionals.count { $0.isRequired }
        if positionals.count < required {
            let missing = command.positionals[positionals.count].name
            throw usage("\(missing) is missing")
        }
        if let last = positionals.indices.last, command.positional(at: last) == nil {
            let quoted = " '\(positionals[command.positionals.count])'"
            throw usage("unexpected argument" + (command.mayContainPassword ? "" : quoted))
        }
    }

    /// Returns whether `word` is a negative number. It is an argument: no flag begins with a digit.
    private static func isNumber(_ word: String) -> Bool {
        word.dropFirst().first?.isNumber == true
    }

    /// The positional argument at `index`; nil when it was left out.
    func argument(_ index: Int) -> String? {
        index < positionals.count ? positionals[index] : nil
    }

    func has(_ flag: String) -> Bool { flags[flag] != nil }

    /// The last value given for `flag`.
    func string(_ flag: String) -> String? { flags[flag]?.last }

    /// All values given for `flag`, in order.
    func strings(_ flag: String) -> [String] { flags[flag] ?? [] }

    /// The comma-separated parts of the last value given for `flag`.
    func list(_ flag: String) -> [String] {
        (string(flag) ?? "").split(separator: ",").map(String.init)
    }

    /// Throws a usage error with `message` unless `condition` holds.
    func require(_ condition: Bool, _ message: @autoclosure () -> String) throws(Failure) {
        if !condition { throw usage(message()) }
    }

    /// Throws a usage error if any of `flags` was given. The message is the flag's name followed by `reason`.
    func reject(_ flags: [String], _ reason: String) throws(Failure) {
        if let flag = flags.first(where: has) { throw usage("--\(flag) \(reason)") }
    }

    /// The value of `flag` as an integer; nil when it was not given.
    func int(_ flag: String, in range: ClosedRange<Int>) throws(Failure) -> Int? {
        guard let text = string(flag) else { return nil }
        guard let value = Int(text), range.contains(value) else {
            throw usage(
                "--\(flag) takes a number from \(range.lowerBound) to \(range.upperBound),"
                    + " not '\(text)'")
        }
        return value
    }

    /// Returns the value of `flag` as a case of `Value`, or nil if the flag was not given or matches no case.
    func choice<Value: RawRepresentable>(
        _ flag: String, _: Value.Type = Value.self
    ) -> Value? where Value.RawValue == String {
        string(flag).flatMap { Value(rawValue: $0) }
    }

    /// Parses the ID of a group, shard or operation. `what` names the argument in the error.
    func id(_ text: String, _ what: String) throws(Failure) -> UInt32 {
        guard let number = UInt32(text), number > 0 else {
            throw usage(
                "\(what) must be a number\(UInt32(text) == 0 ? " greater than 0" : ""), not '\(text)'"
            )
        }
        return number
    }

    /// Returns the duration given for `flag`, such as `500ms` or `1h30m`, or nil if the flag was not given. A bare
    /// number means seconds and prints a warning. Zero is a usage error unless `allowsZero` is true.
    func duration(_ flag: String, allowsZero: Bool = false) throws(Failure) -> Nanoseconds? {
        guard let text = string(flag) else { return nil }
        let duration: Nanoseconds
        do {
            duration = try DurationText.parseFlag(text)
        } catch {
            throw usage("--\(flag) '\(text)': \(DurationText.explain(error))")
        }
        guard duration > .zero else {
            guard allowsZero else { throw usage("--\(flag) must be greater than zero") }
            return .zero
        }
        if let warning = DurationText.warning(forFlag: text) { warn("--\(flag) \(warning)") }
        return duration
    }

    /// Returns the duration given for `flag` in seconds, or nil if the flag was not given. Throws unless it is
    /// positive.
    func seconds(_ flag: String) throws(Failure) -> Double? { try duration(flag)?.seconds }

    /// Prints a warning about the arguments once, however often a command reads them.
    func warn(_ warning: String) {
        if Self.warnings.withLock({ $0.insert(warning).inserted }) {
            Terminal.say("warning: " + warning)
        }
    }

    var wantsJSON: Bool { string("output") == "json" }

    /// Timeout of one request to a daemon, in seconds.
    func requestTimeout() throws(Failure) -> Double { try seconds("request-timeout") ?? 5 }

    func usage(_ message: String) -> Failure {
        Failure(.usage, "\(message)\nsee: kvctl \(command.name) --help")
    }

    private mutating func parseFlag(_ word: String, _ rest: inout ArraySlice<String>)
        throws(Failure)
    {
        let parts = word.split(separator: "=", maxSplits: 1, omittingEmptySubsequences: false)
        guard let flag = command.flag(String(parts[0])) else {
            let names = (command.flags + Command.globalFlags).map { "--" + $0.name }
            let hint =
                FormerNames.advice(for: "\(command.name) \(parts[0])")
                ?? Suggestion.text(for: String(parts[0]), in: names)
            throw usage("unknown flag \(parts[0])\(hint)")
        }
        guard flag.value != nil else {
            guard parts.count == 1 else { throw usage("--\(flag.name) takes no value") }
            flags[flag.name, default: []].append("")
            return
        }
        let given =
            parts.count == 2
            ? String(parts[1])
            : FlagValue.take(from: &rest) { [command] in command.flag($0) != nil }
        guard let value = given else {
            throw usage(FlagValue.missing(for: "--\(flag.name)", before: rest))
        }
        guard flag.choices.isEmpty || flag.choices.contains(value) else {
            throw usage(
                "--\(flag.name) must be one of \(flag.choices.joined(separator: ", ")), not '\(value)'"
            )
        }
        flags[flag.name, default: []].append(value)
    }
}

extension Nanoseconds {
    fileprivate var seconds: Double {
        Double(count / 1_000_000_000) + Double(count % 1_000_000_000) / 1e9
    }
}

extension Quantity {
    /// Parses a relative time such as `2h` into seconds. Returns nil unless `text` is a positive duration with a unit.
    static func distance(_ text: String) -> Double? {
        guard text.last?.isLetter == true, let duration = try? DurationText.parseFlag(text),
            duration > .zero
        else { return nil }
        return duration.seconds
    }
}

extension SizeText {
    /// Removes the `/s` suffix from a rate as kvctl prints it, so that `8MiB/s` becomes `8MiB`. Any other text is
    /// returned unchanged.
    static func withoutPerSecond(_ text: String) -> String {
        let size = String(text.dropLast(2))
        return text.hasSuffix("/s") && (try? parse(size)) != nil ? size : text
    }
}
