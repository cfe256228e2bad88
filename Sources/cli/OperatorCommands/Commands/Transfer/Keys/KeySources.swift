// Where keys are read from: a file, or the data backup. `LiveKeys` reads the cluster or a Redis server.

import AdminAPI
import KVBase
import OperatorClient
import RecordFiles
import ShardCore

enum KeyItem {
    case entry(KeyEntry)
    /// A table that is left out because it has non-default options, which it would lose as a Redis hash.
    case omitted(table: String)
    /// A key that cannot be read because its type belongs to a Redis module. No `entry` is emitted for it.
    case foreign(key: Bytes, type: String)
    /// Cancels the key whose first parts were just emitted, because it cannot be copied. Occurs only in a dry run.
    case withdrawn
}

protocol KeySource: AnyObject {
    /// Passes all keys to `emit`, from the beginning.
    func read(_ emit: (KeyItem) throws(Failure) -> Void) throws(Failure)
}

final class FileKeys: KeySource {
    private let file: InputFile
    private let pattern: GlobPattern?
    /// A digest of the file's content, once it has been read.
    private var digest: UInt64?

    init(_ path: String, matching pattern: GlobPattern?) throws(Failure) {
        file = try InputFile(path)
        self.pattern = pattern
    }

    /// Whether the input is a pipe, which can be read only once.
    var isPipe: Bool { file.size == nil }

    func read(_ emit: (KeyItem) throws(Failure) -> Void) throws(Failure) {
        if digest != nil { file.rewind() }
        var reader = KeyFileReader()
        var sum: UInt64 = 0
        let signals = SignalWatch()
        func drain() throws(Failure) {
            while let entry = try reader.next(of: file.name) {
                if pattern?.matches(entry.key) ?? true { try emit(.entry(entry)) }
            }
        }
        while let piece = try file.read() {
            try signals.check()
            sum = SeededRandom.mix(sum &+ piece.withUnsafeBytes { stableHash($0) })
            reader.append(piece)
            try drain()
        }
        reader.finish()
        try drain()
        guard sum == digest ?? sum else {
            throw Failure(.failure, "\(file.name) was changed while it was read")
        }
        digest = sum
    }
}

final class BackedUpKeys: KeySource {
    private let cluster: Cluster
    private let pattern: String
    private let database: DatabaseID
    private let at: String
    /// The point in the backup that is read: a sequencer, or the name of a flush or drop. The first read sets it, so
    /// that later reads use the same point even if `at` is relative, such as `10m`.
    private(set) var recoveryPoint: String?

    init(matching pattern: String, in database: DatabaseID, at: String, _ cluster: Cluster) {
        self.database = database
        self.cluster = cluster
        self.pattern = pattern
        self.at = at
    }

    func read(_ emit: (KeyItem) throws(Failure) -> Void) throws(Failure) {
        var request = API.OpenKeyRead(pattern: pattern, at: recoveryPoint ?? at)
        request.streamCounters = true
        if database != .zero { request.database = Int(database.number) }
        let opened = try cluster.call(request).body
        var isFirstRead = recoveryPoint == nil
        if opened.isRestricted, isFirstRead {
            Terminal.say(KeyTransfer.restrictionNote)
        }
        recoveryPoint = opened.moment
        var reader = KeyFileReader()
        var pauseMilliseconds = 0
        let signals = SignalWatch()
        while !signals.waitForStop(milliseconds: pauseMilliseconds) {
            let page = try cluster.call(API.NextKeyPage()).body
            if let deletion = page.deletion, deletion != recoveryPoint {
                Terminal.say("recovery point: \(DataBackupReport.describe(deletion))")
                recoveryPoint = deletion
            }
            if let deletion = page.deletion, exchange(&isFirstRead, with: false) {
                EarlierFlush.warn(of: database.tableName, before: deletion, cluster)
            }
            for table in page.omitted { try emit(.omitted(table: table)) }
            reader.append(Bytes(page.lines.utf8))
            if page.isLast { reader.finish() }
            while let entry = try reader.next(of: "the controller's response") {
                try emit(.entry(entry))
            }
            if page.isLast { return }
            pauseMilliseconds = page.lines.isEmpty ? min(2 * pauseMilliseconds + 2, 100) : 0
        }
        throw Failure(.interrupted, "stopped")
    }
}

extension KeyFileReader {
    fileprivate mutating func next(of name: String) throws(Failure) -> KeyEntry? {
        do throws(FileProblem) { return try next() } catch {
            throw Failure(.failure, "\(name), \(error)")
        }
    }
}
