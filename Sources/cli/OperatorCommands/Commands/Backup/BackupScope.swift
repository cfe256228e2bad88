import AdminAPI
import OperatorClient

/// Selects whether a command covers the metadata backup, the data backup or both. If they have separate destinations,
/// the default is the metadata alone: existing scripts run a second command for the data, and the controller refuses a
/// second operation of the same kind.
struct BackupScope {
    enum Coverage: String, CaseIterable { case all, metadata, data }

    static let flag = Flag.option(
        "scope", "all|metadata|data", choices: Coverage.allCases.map(\.rawValue),
        "the backups to cover; default: all with backup.destination, metadata with backup.to")

    /// The result of a command for one of the backups.
    struct Part {
        var json: JSONValue
        var lines: [String]
        var code: ExitCode

        func print(_ invocation: Invocation) -> ExitCode {
            invocation.output.print(json) { _ in lines }
            return code
        }
    }

    /// The status of the metadata backup. Nil if that backup is not configured, the scope is `data`, or the backup is
    /// read directly with `--from`.
    let metadata: APIReply<BackupStatusView>?
    private let coverage: Coverage

    var includesData: Bool { coverage != .metadata }

    static func requested(_ invocation: Invocation) -> Coverage? { invocation.choice("scope") }

    init(_ invocation: Invocation, _ cluster: Cluster) throws(Failure) {
        try self.init(Self.requested(invocation), cluster)
    }

    init(_ requested: Coverage?, _ cluster: Cluster) throws(Failure) {
        var status: APIReply<BackupStatusView>?
        do throws(Failure) {
            if requested != .data {
                status = try cluster.callOutlastingElection(API.BackupStatus())
            }
        } catch {
            guard error.code == .refused else { throw error }
        }
        metadata = status
        coverage = requested ?? (status?.body.sharedDestination != nil ? .all : .metadata)
    }

    init(_ invocation: Invocation, _ source: BackupSource) {
        metadata = nil
        coverage = Self.requested(invocation) ?? (source.dataLocation != nil ? .all : .metadata)
    }

    /// Combines the JSON results for both backups: the fields of `metadata`, plus `data` (or null) under the key
    /// `data`.
    static func document(metadata: JSONValue?, data: JSONValue?) -> JSONValue {
        var fields = metadata?.fields ?? [:]
        fields["data"] = data ?? .null
        return .object(fields)
    }

    /// Runs the `metadata` and `data` closures that are in scope, and prints their results. If the first fails, the
    /// second still runs, unless the user interrupted. Returns the first exit code that is not `.ok`, if any.
    func run(
        _ invocation: Invocation, metadata: () throws(Failure) -> Part,
        data: () throws(Failure) -> Part
    ) throws(Failure) -> ExitCode {
        guard coverage != .data else { return try data().print(invocation) }
        guard includesData else {
            var part = try metadata()
            if !invocation.has("scope") {
                part.lines.append("metadata only: records are not included (see --scope)")
            }
            return part.print(invocation)
        }
        let first = try Self.attempt("metadata", metadata)
        let second = try Self.attempt("data", data)
        let palette = Palette(invocation)
        return Part(
            json: Self.document(metadata: first.json, data: second.json),
            lines: [palette.strong("metadata")] + first.lines + ["", palette.strong("data")]
                + second.lines,
            code: first.code == .ok ? second.code : first.code
        ).print(invocation)
    }

    private static func attempt(_ name: String, _ part: () throws(Failure) -> Part) throws(Failure)
        -> Part
    {
        do throws(Failure) {
            return try part()
        } catch {
            guard error.code != .interrupted else { throw error }
            Terminal.say("kvctl: \(name) backup: \(error.message)")
            return Part(
                json: .object(["error": .string(error.message)]), lines: ["failed"],
                code: error.code)
        }
    }
}
