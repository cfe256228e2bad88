// Names of objects: none is ever used twice.

import KVBase
import Threads

/// `CLUSTER-KIND-TIME-RANDOM`, numbers in 16 hexadecimal digits: a listing tells what belongs together, in order of time.
public struct ObjectID: Hashable, Sendable {
    public enum Kind: UInt8, CaseIterable, Sendable {
        /// Changes as a node stores them, with what they are.
        case changes = 1
        /// All records of a range.
        case page = 2
        /// What folded changes are. Without it their parts mean nothing.
        case fold = 3
        /// Folded changes of one table.
        case part = 4
        /// What the whole backup holds.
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
    /// When it was made: milliseconds since 1970 by the clock of who made it.
    public var time: UInt64
    public var random: UInt64

    /// Of a new object. `now`: milliseconds since 1970.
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

    /// Nil when it is not the name of an object.
    public init?(_ name: String) {
        let fields = name.split(separator: "-", omittingEmptySubsequences: false)
        guard fields.count == 4, let cluster = UInt64(hex: fields[0]),
            let kind = Kind.allCases.first(where: { fields[1] == String($0.letter) }),
            let time = UInt64(hex: fields[2]), let random = UInt64(hex: fields[3])
        else { return nil }
        (self.cluster, self.kind, self.time, self.random) = (cluster, kind, time, random)
    }
}
