import KVBase
import Threads

/// A backup object's name, `CLUSTER-KIND-TIME-RANDOM`, which is never reused. Numbers have 16 hexadecimal digits, so a
/// listing groups related objects in time order.
public struct ObjectID: Hashable, Sendable {
    public enum Kind: UInt8, CaseIterable, Sendable {
        /// Record changes that a node uploaded, together with their description (`ChangeSet`).
        case changes = 1
        /// A full copy of all records in a key range.
        case page = 2
        /// The description (`ChangeSet`) of a compaction's result. Its changes are in `part` objects, which are ignored
        /// without it.
        case fold = 3
        /// Changes of one table that a compaction wrote. A `fold` object describes them.
        case part = 4
        /// The description of the whole backup.
        case catalogue = 5

        var letter: Character {
            switch self {
            case .changes: "c"
            case .page: "p"
            case .fold: "f"
            case .part: "q"
            case .catalogue: "m"
            }
        }
    }

    public var cluster: UInt64
    public var kind: Kind
    /// The creation time by the writer's clock, in milliseconds since 1970.
    public var time: UInt64
    public var random: UInt64

    /// Names a new object. `now` is in milliseconds since 1970.
    init(_ kind: Kind, of cluster: UInt64, at now: UInt64) {
        self.cluster = cluster
        self.kind = kind
        time = now
        random = Host.randomSeed()
    }

    public var name: String {
        "\(Self.prefix(of: cluster))\(kind.letter)-\(hex(time))-\(hex(random))"
    }

    static func prefix(of cluster: UInt64) -> String { "\(hex(cluster))-" }

    /// Parses an object's name; nil for any other text.
    public init?(_ name: String) {
        let fields = name.split(separator: "-", omittingEmptySubsequences: false)
        guard fields.count == 4, let cluster = UInt64(hex: fields[0]),
            let kind = Kind.allCases.first(where: { fields[1] == String($0.letter) }),
            let time = UInt64(hex: fields[2]), let random = UInt64(hex: fields[3])
        else { return nil }
        (self.cluster, self.kind, self.time, self.random) = (cluster, kind, time, random)
    }
}
