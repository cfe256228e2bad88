// Checks the names and paths that a daemon is about to use for its stored state.

import Configuration
import Glibc
import KVBase

/// The value of a setting to run with, and a warning about it for the operator.
public struct ResolvedSetting<Value: Sendable>: Sendable {
    public var value: Value
    public var warning: String?
}

extension Settings {
    /// Returns the value of the path setting `name`.
    /// Throws if the path does not exist and looks like a mistake, such as a leading `~` or a list.
    public func directory(_ name: String) throws(DatabaseError) -> ResolvedSetting<String> {
        var own = ResolvedSetting(value: string(name))
        try checkRawPaths(name, parsed: [own.value], raw: rawValues(name))
        let objection = own.value.contains(", /") ? "expected one directory, not a list" : nil
        try check(name, own.value, objection, &own.warning)
        return own
    }

    /// Like `directory`, for a list of paths.
    public func directories(_ name: String) throws(DatabaseError) -> ResolvedSetting<[String]> {
        var own = ResolvedSetting(value: list(name))
        let raw = rawValues(name).flatMap { $0.split(separator: ",") }
        try checkRawPaths(name, parsed: own.value, raw: raw)
        for path in own.value { try check(name, path, nil, &own.warning) }
        return own
    }

    /// Returns the setting's texts in the file, each without a comment that begins with `;`.
    private func rawValues(_ name: String) -> [Substring] {
        rawTexts(name).map { text in
            text[
                ..<((text.firstRange(of: " ;") ?? text.firstRange(of: "\t;"))?.lowerBound
                    ?? text.endIndex)]
        }
    }

    /// Throws if a `parsed` path is missing while the `raw` ones are directories. Release 0.1 took quotes and a `#`
    /// comment for part of a path, so the data is there, and the daemon would otherwise start without it.
    private func checkRawPaths(_ name: String, parsed: [String], raw: [Substring])
        throws(DatabaseError)
    {
        let paths = raw.map {
            String($0.drop(while: \.isWhitespace).reversed().drop(while: \.isWhitespace).reversed())
        }.filter { !$0.isEmpty }
        guard let missing = parsed.first(where: { access($0, F_OK) != 0 }),
            let existing = paths.first(where: { !parsed.contains($0) }),
            paths.allSatisfy({ access($0 + "/", F_OK) == 0 })
        else { return }
        throw DatabaseError(
            .invalidRequest,
            "\(origin(name)): \(name): \"\(missing)\" does not exist, but the directory \"\(existing)\" does; "
                + "rename that directory, or put its whole path in quotes")
    }

    private func check(
        _ name: String, _ path: String, _ objection: String?, _ warning: inout String?
    ) throws(DatabaseError) {
        let isOfShell = path.first == "~" || path.first == "$"
        guard
            let why = isOfShell
                ? "\(path.first!) is not expanded here: write the full path" : objection
        else { return }
        let message = "\(origin(name)): \(name) = \"\(path)\": \(why)"
        guard access(path, F_OK) == 0 else { throw DatabaseError(.invalidRequest, message) }
        warning = warning ?? message
    }

    /// Returns the daemon's name from the setting `name`. `known` is the name under which it joined the cluster: empty
    /// if that is unknown, and nil for a new daemon. An invalid name throws for a new daemon, and otherwise only gets a
    /// warning.
    public func ownName(known: String?) throws(DatabaseError) -> ResolvedSetting<String> {
        var own = ResolvedSetting(value: string("name"))
        let isGood =
            !own.value.isEmpty
            && own.value.allSatisfy { $0.isLetter || $0.isNumber || "-_.".contains($0) }
        guard !isGood else { return own }
        let why =
            "\(origin("name")): name = \"\(own.value)\": a name may contain only letters, digits, '-', '_' and '.'"
        guard known != nil else { throw DatabaseError(.invalidRequest, why) }
        own.warning = why
        return own
    }
}
