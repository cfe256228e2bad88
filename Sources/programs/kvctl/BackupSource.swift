// A backup that kvctl reads by itself, without a controller; and times as operators write them.

import AdminAPI
import FoundationEssentials
import KVBase
import MetadataBackup
import ObjectStore
import OperatorClient

/// Turns what the database's own libraries throw into a `Failure`.
func failing<Result>(
    library body: () throws(DatabaseError) -> Result
) throws(Failure) -> Result {
    do throws(DatabaseError) {
        return try body()
    } catch {
        throw error.fault == .newer
            ? Failure(.newer, error.message)
            : Failure(ClientError(.answered(error.code), error.message))
    }
}

struct BackupSource {
    static let flags: [Flag] = [
        .option("from", "PLACE", "read the backup directly from this directory or s3:// URL"),
        .option(
            "credentials", "FILE",
            "S3 credentials file (aws_access_key_id, aws_secret_access_key); default: the environment"
        ),
    ]
    static let momentFlag = Flag.option(
        "at", "REVISION|TIME",
        "a revision, a point in time (2026-03-01T12:00:00Z, 2026-03-01) or an age (10m, 7d)"
    )

    let archive: BackupArchive
    var place: String { archive.destination.description }

    /// Nil when the command line names no place.
    init?(_ invocation: Invocation) throws(Failure) {
        guard let place = invocation.string("from") else { return nil }
        archive = try failing { () throws(DatabaseError) in
            do throws(DatabaseError) {
                return BackupArchive(
                    try ObjectStoreLocation.open(
                        place, credentials: invocation.string("credentials")))
            } catch {
                // Nobody has refused anything yet: the command lacks keys.
                throw error.code == .unauthenticated
                    ? DatabaseError(.invalidRequest, error.message) : error
            }
        }
    }

    func list() throws(Failure) -> BackupListView {
        try failing { () throws(DatabaseError) in
            BackupListView(try archive.catalog(), destination: place)
        }
    }

    func show(
        _ moment: BackupPoint, _ progress: (Int, Int) -> Void
    ) throws(Failure) -> BackupContentsView {
        try failing { () throws(DatabaseError) in
            let state = try archive.state(at: moment, now: Clock.now, progress: progress)
            return try BackupContentsView(state, destination: place)
        }
    }

    func verify(_ progress: (Int, Int) -> Void) throws(Failure) -> BackupVerificationView {
        try failing { () throws(DatabaseError) in
            BackupVerificationView(try archive.verify(progress: progress), destination: place)
        }
    }
}

extension Invocation {
    /// What `--at` names.
    func moment() throws(Failure) -> BackupPoint {
        guard let text = string("at") else { return .newest }
        if let revision = UInt64(text) { return .revision(Revision(revision)) }
        if let date = Clock.date(text) {
            return .time(UInt64(date.timeIntervalSince1970 * 1_000) + 999)
        }
        guard let ago = Quantity.seconds(text), text.last?.isLetter == true else {
            throw usage(
                "--at takes a revision, a time with its zone (2026-03-01T12:00:00Z, 2026-03-01T13:00:00+01:00), a day in "
                    + "UTC (2026-03-01), or how long ago in ms, s, m, h and d (10m, 1h30m, 7d), not '\(text)'"
            )
        }
        return .time(UInt64(max(0, Date.now.timeIntervalSince1970 - ago) * 1_000))
    }
}

enum Clock {
    /// A day, or a time with its zone. The parsers alone would take any text that begins with a day for its midnight.
    static func date(_ text: String) -> Date? {
        let date: Date? =
            if text.wholeMatch(of: /\d{4}-\d\d?-\d\d?/) != nil {
                try? Date(text, strategy: .iso8601.year().month().day())
            } else if text.wholeMatch(of: /[\d-]+T[\d:]+(\.\d+)?(Z|[+-][\d:]+)/) != nil {
                try? Date(
                    text,
                    strategy: Date.ISO8601FormatStyle(
                        includingFractionalSeconds: text.contains(".")))
            } else {
                nil
            }
        return date.flatMap { (0..<1e12).contains($0.timeIntervalSince1970) ? $0 : nil }
    }

    /// Milliseconds since 1970.
    static var now: UInt64 { UInt64(max(0, Date.now.timeIntervalSince1970) * 1_000) }

    /// `2026-03-01T12:00:00Z`; `never` for 0.
    static func text(_ milliseconds: Int?) -> String {
        guard let milliseconds, milliseconds > 0 else { return "never" }
        return Date(timeIntervalSince1970: Double(milliseconds / 1_000)).formatted(.iso8601)
    }

    static func text(_ milliseconds: UInt64) -> String { text(Int(clamping: milliseconds)) }
}
