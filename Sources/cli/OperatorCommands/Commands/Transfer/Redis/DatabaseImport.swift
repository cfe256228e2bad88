import AdminAPI
import Quantities
import RecordFiles
import ShardCore

/// Checks, copies and verifies one Redis database. Each pass returns the lines of its report.
final class DatabaseImport {
    /// The numbers of created, replaced, kept and expired keys, as counted by the latest `check` (dry run) or `copy`.
    private(set) var counts = KeyLoader.Counts()

    let number: Int
    private let source: RedisSource
    private let target: KeyspaceConnection
    private let keys: RedisKeys
    private let transfer: KeyTransfer
    private var verifier: KeyVerifier?

    init(
        _ number: Int, of source: RedisSource, to target: KeyspaceConnection,
        _ invocation: Invocation
    ) {
        self.number = number
        self.source = source
        self.target = target
        keys = RedisKeys(source, for: target)
        transfer = KeyTransfer(keys, invocation)
    }

    var obstacleCount: Int { keys.survey.obstacles.count }
    var mismatchCount: Int { verifier?.mismatches.count ?? 0 }

    func check() throws(Failure) -> [String] {
        source.select(number)
        counts = try transfer.write(to: target, isDryRun: true).1
        let survey = keys.survey
        let types = KeyType.allCases.compactMap { type in
            survey.types[type].map { "\(Quantity.grouped($0)) \(type.rawValue)" }
        }
        let total = Quantity.of(survey.types.values.reduce(0, +), "key")
        var lines = ["\(name): \(total) to copy, \(Quantity.bytes(survey.bytes))"]
        if !types.isEmpty { lines.append("  types: " + types.joined(separator: ", ")) }
        let existing = counts.kept + counts.replaced
        if existing > 0 {
            let fate = counts.kept > 0 ? "kept without --replace" : "to be replaced"
            lines.append("  already in the cluster: \(Quantity.of(existing, "key")), \(fate)")
        }
        return lines + survey.warnings.lines("warning") + survey.obstacles.lines("cannot copy")
    }

    func copy() throws(Failure) -> [String] {
        source.select(number)
        counts = try transfer.write(to: target, isDryRun: false).1
        return ["\(name): \(KeyTransfer.text(counts))"]
    }

    func verify() throws(Failure) -> [String] {
        source.select(number)
        let verifier = KeyVerifier(keys.live, of: source, target)
        do throws(Failure) {
            try transfer.read("verifies", isShown: true, verifier.add)
            try verifier.flush()
        } catch {
            throw Failure(
                error.code,
                "\(error.message)\nthe keys were copied; to verify them, run the command again")
        }
        self.verifier = verifier
        return [
            "\(name): \(Quantity.grouped(verifier.verified)) verified, \(Quantity.grouped(mismatchCount)) different"
        ]
            + verifier.mismatches.lines("mismatch")
    }

    /// Returns messages about keys that disappeared between passes, and about keys that no pass found although the
    /// source's INFO reports them in `count`. Call it after `verify`.
    func discrepancies(with count: SourceStatus.KeyCount?) throws(Failure) -> [String] {
        let time = max((try? source.time()) ?? 0, try target.time()) + KeyVerifier.expiryMargin
        let vanished = keys.census.vanishedCount(at: time)
        let unread = (count?.persistent ?? 0) - keys.census.persistentCount
        var lines: [String] = []
        if vanished > 0 {
            lines.append(
                "\(name): \(Quantity.of(vanished, "key")) disappeared from the source without expiring"
            )
        }
        if unread > 0 {
            lines.append(
                "\(name): the source counts \(Quantity.of(unread, "key")) that no pass found")
        }
        return lines
    }

    var json: JSONValue {
        let survey = keys.survey
        var json = KeyTransfer.json(counts)
        json["source"] = .count(number)
        json["target"] = .count(Int(target.database.number))
        json["types"] = .object(
            Dictionary(
                uniqueKeysWithValues: survey.types.map {
                    ($0.key.rawValue, JSONValue.count($0.value))
                }))
        json["bytes"] = .count(survey.bytes)
        json["skipped"] = .count(keys.skipped.count)
        json["obstacles"] = survey.obstacles.json
        json["warnings"] = survey.warnings.json
        json["verified"] = verifier.map { .count($0.verified) }
        json["mismatches"] = verifier?.mismatches.json
        return .object(json)
    }

    private var name: String {
        "database \(number)"
            + (number == Int(target.database.number) ? "" : " as \(target.database)")
    }
}
