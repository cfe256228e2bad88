import BackupCore
import KVBase

/// Converts the admin API's notation for recovery points into sequencers.
struct RecoveryPointParser {
    /// How far a client's clock may be ahead of the controller's, in nanoseconds.
    private static let clockToleranceMax: UInt64 = 1_000_000_000

    /// The controller's wall clock, in nanoseconds since 1970.
    let now: UInt64

    /// Parses `time:MILLISECONDS`, which includes all writes of that millisecond, `ago:MILLISECONDS`, or a sequencer.
    func sequencer(_ text: String) throws(DatabaseError) -> Sequencer {
        if text.hasPrefix("time:"), let millis = UInt64(text.dropFirst(5)), millis < 1 << 43 {
            return Sequencer(endOf: millis * 1_000_000 + 999_999)
        }
        if text.hasPrefix("ago:"), let millis = UInt64(text.dropFirst(4)) {
            let present = now / 1_000_000
            return Sequencer(endOf: (present - min(present, millis)) * 1_000_000 + 999_999)
        }
        guard let sequencer = Sequencer(text) else {
            throw DatabaseError(
                .invalidRequest,
                "the argument 'at' must be time:MILLISECONDS, ago:MILLISECONDS or a "
                    + "sequencer, not '\(text)'")
        }
        return sequencer
    }

    /// Parses like `sequencer`, but refuses a point in the future.
    func pastSequencer(_ text: String) throws(DatabaseError) -> Sequencer {
        let sequencer = try sequencer(text)
        guard sequencer.time <= now + Self.clockToleranceMax else {
            throw DatabaseError(.invalidRequest, "\(sequencer.utc) is in the future")
        }
        return sequencer
    }

    /// Parses like `pastSequencer`, but also accepts `before-flush` and `before-drop`, optionally followed by a colon
    /// and an upper bound. For those, `point` is the earlier of now and the bound, and `deletion` is the query that
    /// finds the flush or drop; the caller must add the commit positions to it.
    ///
    /// `live` is the table that currently has the requested name, if any.
    func recoveryPoint(
        _ text: String, live: TableID?
    ) throws(DatabaseError) -> (point: Sequencer, deletion: DeletionQuery?) {
        let words = text.split(separator: ":", maxSplits: 1, omittingEmptySubsequences: false)
        guard let kind = Deletion.Kind.allCases.first(where: { $0.pointName == words[0] }) else {
            return (try pastSequencer(text), nil)
        }
        let until = words.count == 1 ? .highest : try sequencer(String(words[1]))
        return (
            min(Sequencer(endOf: now), until),
            DeletionQuery(kind, until: until, liveTable: live)
        )
    }
}
