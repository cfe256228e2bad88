import KVBase
import RecordFiles
import ShardCore

/// Reads the keys of a Redis database that can be copied. The first read decides which keys to
/// skip, and later reads fail on any further unsupported key.
final class RedisKeys: KeySource {
    struct Survey {
        /// The number of keys of each type that can be copied.
        var types: [KeyType: Int] = [:]
        var bytes = 0
        /// Keys that cannot be copied, and streams that would lose their consumer groups.
        var obstacles = KeyFindings()
        /// Keys that are copied, but behave differently in Rangekeeper than in Redis.
        var warnings = KeyFindings()
    }

    private static let hyperLogLogMark = Bytes("HYLL".utf8)

    let live: LiveKeys
    private(set) var survey = Survey()
    private(set) var skipped: Set<Bytes> = []
    /// The keys that each pass has found, including the skipped ones.
    private(set) var census = KeyCensus()

    private let target: KeyspaceConnection
    private var hasSurveyed = false
    /// The bytes read so far of a large key that arrives in several parts; nil between keys.
    private var openBytes: Int?

    init(_ source: RedisSource, for target: KeyspaceConnection) {
        live = LiveKeys(source)
        self.target = target
    }

    func read(_ emit: (KeyItem) throws(Failure) -> Void) throws(Failure) {
        census.beginPass()
        try live.read { (item) throws(Failure) in
            if case .entry(let entry) = item { census.add(entry) }
            switch item {
            case .foreign(let key, let type):
                census.add(unread: key)
                if !skipped.contains(key) { try skip(key, ("module", "the module type \(type)")) }
            case .entry(let entry) where skipped.contains(entry.key): break
            case .entry(let entry):
                guard let obstacle = obstacle(in: entry) else {
                    record(entry)
                    return try emit(item)
                }
                try skip(entry.key, obstacle)
                if openBytes.take() != nil { try emit(.withdrawn) }
            case .omitted, .withdrawn: try emit(item)
            }
        }
        hasSurveyed = true
    }

    private func skip(_ key: Bytes, _ obstacle: (code: String, text: String)) throws(Failure) {
        guard !hasSurveyed else {
            throw Failure(
                key: key, "it changed after the check, and cannot be copied: \(obstacle.text)")
        }
        skipped.insert(key)
        survey.obstacles.add(key, obstacle.code, obstacle.text)
    }

    private func obstacle(in entry: KeyEntry) -> (code: String, text: String)? {
        let key = entry.key
        // A large collection needs room for the name of its temporary key.
        let keyBytesMax =
            Limits.keyBytesMax - (entry.content.isCollection ? StagedCollection.keyOverheadMax : 0)
        guard key.count <= keyBytesMax else {
            return ("size", "a key of more than \(keyBytesMax) bytes")
        }
        if key.withUnsafeBytes(ReservedKey.isReserved) || CollectionWrites.isStaging(key)
            || entry.fields.contains(where: { $0.name == KeyWrites.marker })
        {
            return ("reserved", "a reserved key or field name")
        }
        let excess =
            ElementLimits.excess(in: entry.content) ?? ElementLimits.excess(in: entry.groups)
        return excess.map { ("size", $0) }
    }

    private func record(_ entry: KeyEntry) {
        let bytes = (openBytes ?? 0) + entry.content.byteCount
        openBytes = entry.hasMore ? bytes : nil
        guard !hasSurveyed, !entry.hasMore else { return }
        survey.types[entry.content.type, default: 0] += 1
        survey.bytes += entry.key.count + bytes
        if case .string(let value) = entry.content, value.starts(with: Self.hyperLogLogMark) {
            survey.warnings.add(
                entry.key, "hyperloglog", "a HyperLogLog, which is only a string here")
        }
    }
}
