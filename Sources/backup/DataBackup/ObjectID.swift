import KVBase
import Threads

/// A backup object's name, `CLUSTER-KIND-TIME-RANDOM`, which is never reused. Numbers have 16 hexadecimal digits, so a
/// listing groups related objects in time order.
public struct ObjectID: Hashable, Sendable {
    public enum Kind: UInt8, CaseIterable, Sendable {
        /// Changes as a node uploads them, with their description.
        case changes = 1
        /// All records of a range.
        case page = 2
        /// The description of compacted changes, without which their parts are ignored.
        case fold = 3
        /// The compacted changes of one table.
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
