// The flags that select a recovery point of the data backup.

import BackupCore
import FoundationEssentials
import KVBase
import MetadataBackup
import Quantities

extension Flag {
    /// The flags `--before-flush` and `--before-drop`, which select the recovery point just before a flush or drop.
    static let beforeDeletion: [Flag] = Deletion.Kind.allCases.map {
        .toggle($0.pointName, "just before the last \($0.rawValue), or the last one up to --at")
    }
}

extension Invocation {
    var hasRecoveryPoint: Bool {
        has("at") || Deletion.Kind.allCases.contains { has($0.pointName) }
    }

    /// Returns whether the flags select the recovery point just before a flush or drop.
    func selectsDeletion() throws(Failure) -> Bool {
        guard hasRecoveryPoint else { return false }
        let point = try recoveryPoint()
        return Deletion.Kind.allCases.contains { point.hasPrefix($0.pointName) }
    }

    /// Converts `--at`, `--before-flush` and `--before-drop` to the API's argument `at`.
    func recoveryPoint() throws(Failure) -> String {
        let names = Deletion.Kind.allCases.map(\.pointName)
        let given = names.filter { has($0) }
        try require(given.count < 2, "--before-flush cannot be used with --before-drop")
        if let name = given.first { return has("at") ? "\(name):\(try dataRecoveryPoint())" : name }
        // `kvctl backup points` prints names such as `before-flush:SEQUENCER`.
        if let text = string("at"), names.contains(where: { text.hasPrefix("\($0):") }) {
            return text
        }
        return try dataRecoveryPoint()
    }

    /// Converts `--at` to the API's argument `at`: a sequencer, `ago:MILLISECONDS` or `time:UNIX_MILLISECONDS`. Ignores
    /// `--before-flush` and `--before-drop`, and throws a usage error if `--at` is missing or invalid.
    func dataRecoveryPoint() throws(Failure) -> String {
        guard let text = string("at") else {
            throw usage("--at is required: a time, how long ago, or a sequencer")
        }
        if let sequencer = Sequencer(text) { return "\(sequencer)" }
        // The controller resolves a relative time, because this machine's clock may be wrong.
        if let ago = Quantity.distance(text) {
            return "ago:\(UInt64(ago * 1_000))"
        }
        // A time with milliseconds, as controllers print it, is not rounded up.
        if text.contains("."), let date = Clock.date(text) {
            return "time:\(UInt64(date.timeIntervalSince1970 * 1_000 + 0.5))"
        }
        guard case .time(let time) = try? metadataRecoveryPoint() else {
            throw usage(
                "--at takes a time with its zone (2026-03-01T12:00:00Z, 2026-03-01T13:00:00+01:00), how long ago "
                    + "(10m), or a sequencer, not '\(text)'")
        }
        return "time:\(time)"
    }
}
