// The failures of an unattended run, drawn before it starts.

import KVBase

struct Incident: Equatable {
    enum Kind: CaseIterable {
        /// A clean stop, and a return within `repair.grace`.
        case reboot
        /// The process dies, and is restarted with its data.
        case crash
        /// These two end when a new spare replaces the machine.
        case deadNode, deadDisk
        case slowLink, flappingLink

        var isPermanent: Bool { self == .deadNode || self == .deadDisk }

        var plural: String {
            switch self {
            case .reboot: "reboots"
            case .crash: "crashes"
            case .deadNode: "dead nodes"
            case .deadDisk: "dead disks"
            case .slowLink: "slow links"
            case .flappingLink: "flapping links"
            }
        }

        /// In 30 days. Real hardware fails less often, but a small cluster should see each kind repeatedly.
        fileprivate func count(nodes: Int) -> Int {
            switch self {
            case .reboot: max(6, nodes / 4)
            case .crash: max(3, nodes / 10)
            case .deadNode, .slowLink, .flappingLink: max(2, nodes / 25)
            case .deadDisk: max(1, nodes / 33)
            }
        }

        fileprivate func seconds(days: Int) -> Range<Int> {
            switch self {
            case .reboot: 60..<240
            case .crash: 5..<90
            // One to three days in a month.
            case .deadNode, .deadDisk: days * 2_880..<days * 8_640
            case .slowLink: 1_200..<21_600
            case .flappingLink: 600..<1_800
            }
        }
    }

    /// The time that a new cluster gets to spread its tables.
    private static let firstSecond = 3_600

    var kind: Kind
    var start: Int
    var seconds: Int

    var end: Int { start + seconds }

    /// In order of their starts, which are independent, so incidents can overlap. Each kind occurs at least once.
    static func schedule(nodes: Int, days: Int, _ draw: inout SeededRandom) -> [Incident] {
        let starts = firstSecond..<days * GrowingCluster.secondsPerDay
        return Kind.allCases.flatMap { kind in
            (0..<(kind.count(nodes: nodes) * days + 29) / 30).map { _ in
                Incident(
                    kind: kind, start: draw.number(in: starts),
                    seconds: draw.number(in: kind.seconds(days: days)))
            }
        }.sorted { $0.start < $1.start }
    }
}

extension SeededRandom {
    mutating func number(in range: Range<Int>) -> Int {
        range.lowerBound + Int(below(UInt64(range.count)))
    }
}
