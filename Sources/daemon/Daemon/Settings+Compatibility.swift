// Keeps names and paths that are already in use as release 0.1 parsed them.

import Configuration
import Glibc
import KVBase

/// The value of a setting to run with, and a warning about it for the operator.
public struct ResolvedSetting<Value: Sendable>: Sendable {
    public var value: Value
    public var warning: String?
}

extension Settings {
    /// Returns the value of the string setting `name`. If release 0.1 parsed the same text differently, and `isKnown`
    /// says that the old value is already in use, returns the old value with a warning.
    public func text(_ name: String, isKnown: (String) -> Bool) -> ResolvedSetting<String> {
        choose(name, string(name), former.string(name), isKnown) { $0 }
    }

    /// Returns the value of the path setting `name`, or the path as release 0.1 parsed it if that differs and exists.
    /// Throws if the path does not exist and looks like a mistake, such as a leading `~` or a list.
    public func directory(_ name: String) throws(DatabaseError) -> ResolvedSetting<String> {
        var own = text(name) { access($0, F_OK) == 0 }
        let objection = own.value.contains(", /") ? "expected one directory, not a list" : nil
        try check(name, own.value, objection, &own.warning)
        return own
    }

    /// Like `directory`, for a list of paths.
    public func directories(_ name: String) throws(DatabaseError) -> ResolvedSetting<[String]> {
        var own = choose(name, list(name), former.list(name)) {
            $0.allSatisfy { access($0, F_OK) == 0 }
        } written: {
            $0.joined(separator: ",")
        }
        for path in own.value { try check(name, path, nil, &own.warning) }
        return own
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
        var own = text("name") { $0 == known }
        let isGood =
            !own.value.isEmpty
            && own.value.allSatisfy { $0.isLetter || $0.isNumber || "-_.".contains($0) }
        guard !isGood, own.warning == nil else { return own }
        let why =
            "\(origin("name")): name = \"\(own.value)\": a name may contain only letters, digits, '-', '_' and '.'"
        guard known != nil else { throw DatabaseError(.invalidRequest, why) }
        own.warning = why
        return own
    }

    private func choose<Value: Equatable & Sendable>(
        _ name: String, _ value: Value, _ before: Value, _ isKnown: (Value) -> Bool,
        written: (Value) -> String
    ) -> ResolvedSetting<Value> {
        guard value != before, isKnown(before) else { return ResolvedSetting(value: value) }
        return ResolvedSetting(
            value: before,
            warning:
                "\(origin(name)): \(name) stays \"\(written(before))\", the value already in"
                + " use; a new installation would read it as \"\(written(value))\"")
    }
}
