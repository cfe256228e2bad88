// Where replicas go: zones, weights, spares, disks with room.

import KVBase
import ShardCore
import TestKit
import Testing

@testable import ControllerCore

@Suite struct ReplicaPlacerTests {
    typealias Disk = ReplicaPlacer.Disk
    typealias Site = ReplicaPlacer.Site
    typealias Wish = ReplicaPlacer.Constraints

    private static let gigabyte: UInt64 = 1 << 30

    private static func disk(free: UInt64, of total: UInt64 = 1_000) -> Disk {
        Disk(freeBytes: free * gigabyte, totalBytes: total * gigabyte)
    }

    /// Nodes 1, 2 and so on.
    private static func places(
        _ sites: [(zone: String, isSpare: Bool, disks: [Disk])]
    ) -> ReplicaPlacer {
        ReplicaPlacer(
            sites.enumerated().map { index, site in
                Site(
                    node: NodeID(UInt32(index + 1)), zone: site.zone, isSpare: site.isSpare,
                    disks: site.disks)
            }, reservedPercent: 5)
    }

    @Test func theGroupsOfANodeHaveDifferentMembers() {
        var placer = Self.places(Array(repeating: ("", false, [Self.disk(free: 500)]), count: 9))
        let groups = (0..<24).map { _ in placer.form(count: 3, space: .any).map(\.node) }
        for site in placer.sites.elements {
            let peers = groups.filter { $0.contains(site.node) }.joined().filter { $0 != site.node }
            #expect(site.replicas == 8 && Set(peers).count >= 5, "\(groups)")
        }
    }

    @Test func aSecondSpareIsNotSpentBecauseTheHeirSharesAZone() {
        let placer = Self.places(
            [("a", false), ("a", false), ("b", true), ("c", false)].map {
                ($0, $1, [Self.disk(free: 500)])
            })
        var wish = Wish(group: GroupID(1), preference: .standIn, beside: [NodeID(1)])
        #expect(placer.best(for: wish).place?.node == NodeID(3))
        wish.heir = NodeID(2)
        #expect(placer.best(for: wish).place?.node == NodeID(4))
    }

    /// A plan holds longer than a moment.
    @Test func aFewBytesMoreOrLessChangeNoChoice() {
        func chosen(_ free: [UInt64]) -> [NodeID] {
            let sites = free.enumerated().map { index, free in
                Site(
                    node: NodeID(UInt32(index + 1)),
                    disks: [
                        Disk(
                            freeBytes: 500 * Self.gigabyte + free, totalBytes: 1_000 * Self.gigabyte
                        )
                    ])
            }
            var placer = ReplicaPlacer(sites, reservedPercent: 5)
            return placer.form(count: 3, space: .beyondReserve).map(\.node)
        }
        #expect(chosen([1, 2, 3, 4]) == chosen([4, 3, 2, 1]))
    }

    /// The replicas on each disk after 12 groups of one replica are formed. Free space is in MiB, of 1,000 GiB.
    private static func replicas(free: [UInt64], onOneNode: Bool) -> [Int] {
        let disks = free.map { Disk(freeBytes: $0 << 20, totalBytes: 1_000 * gigabyte) }
        var placer = places(onOneNode ? [("", false, disks)] : disks.map { ("", false, [$0]) })
        for _ in 0..<12 { _ = placer.form(count: 1, space: .any) }
        return placer.sites.elements.flatMap { $0.disks.map(\.replicas) }
    }

    @Test(arguments: [true, false]) func aFewMegabytesDecideAtNoFullness(onOneNode: Bool) {
        for free in stride(from: UInt64(100) << 10, to: 900 << 10, by: 5 << 10) {
            let pair = [free - 3, free + 3]
            #expect(Self.replicas(free: pair, onOneNode: onOneNode) == [6, 6], "\(free) MiB")
            // A third disk moves the end of the tolerance across the pair.
            let three = Self.replicas(free: pair + [900 << 10], onOneNode: onOneNode)
            #expect(three == (free >= 775 << 10 ? [4, 4, 4] : [0, 0, 12]), "\(free) MiB")
        }
    }

    @Test func replicasGoToDistinctNodesZonesAndDisks() {
        let zones = ["a", "a", "b", "b", "c", ""]
        var placer = Self.places(
            zones.enumerated().map { index, zone in
                (zone, false, [Disk(), Disk(isHealthy: index != 0)])
            })
        for _ in 0..<4 {
            let chosen = placer.form(count: 3, space: .any)
            #expect(Set(chosen.map(\.node)).count == 3)
            let taken = chosen.map { zones[Int($0.node.rawValue) - 1] }.filter { !$0.isEmpty }
            #expect(Set(taken).count == taken.count)
        }
        let sites = Array(placer.sites.elements)
        #expect(sites.map(\.replicas) == [2, 2, 2, 2, 2, 2])
        // The two replicas of a node lie on its two disks, unless one of them is ill.
        #expect(sites[1].disks.map(\.replicas) == [1, 1])
        #expect(sites[0].disks.map(\.replicas) == [2, 0])
        #expect(placer.form(count: 7, space: .any).count == 6, "there are no more")
    }

    @Test func weightsSteerPlacement() {
        var placer = ReplicaPlacer(
            (1...4).map { number in
                Site(
                    node: NodeID(UInt32(number)), weight: number == 1 ? 30 : 10, disks: [Disk()])
            }, reservedPercent: 5)
        for _ in 0..<20 { _ = placer.form(count: 3, space: .any) }
        // Every group has a replica on the heavy node; the rest is even.
        #expect(placer.sites.elements.map(\.replicas) == [20, 14, 13, 13])
    }

    @Test func movesThatNobodyWaitsForStayWithinShares() {
        /// Who is not open, with so many replicas on the only node of zone b.
        func objections(_ count: Int) -> [String?] {
            let placer = Self.places([
                ("a", false, [Disk(replicas: 8)]), ("a", false, [Disk(replicas: 7)]),
                ("b", false, [Disk(replicas: count)]), ("c", true, [Disk()]),
            ])
            return placer.withinShares().sites.elements.map(\.objection)
        }
        let share = "has its share of replicas"
        #expect(objections(0) == [share, share, nil, "is a spare"])
        #expect(objections(5) == [share, nil, nil, "is a spare"])
        #expect(objections(9) == [nil, nil, share, "is a spare"])
    }

    @Test func zonesRankBeforeSparesAndHeirs() {
        let disks = [Self.disk(free: 500)]
        let placer = Self.places([
            ("a", false, disks), ("b", false, disks), ("b", true, disks), ("c", false, disks),
            ("b", false, disks),
        ])
        func best(_ preference: ReplicaPlacer.Preference, from node: UInt32) -> NodeID? {
            let others = [NodeID(1), NodeID(2), NodeID(4)].filter { $0 != NodeID(node) }
            return placer.best(
                for: Wish(
                    preference: preference, beside: others, from: NodeID(node), heir: NodeID(5))
            ).place?.node
        }
        // In the place of the one in zone b: the heir, and for a replica that moves no spare.
        #expect(best(.standIn, from: 2) == NodeID(5))
        #expect(best(.share, from: 2) == NodeID(5))
        // Zone b has a replica already, but there is nowhere else to go.
        #expect(best(.standIn, from: 4) == NodeID(5))
        let wider = Self.places([
            ("a", false, disks), ("b", false, disks), ("a", true, disks), ("c", false, disks),
            ("b", false, disks),
        ])
        let placement = wider.best(
            for: Wish(
                preference: .standIn, beside: [NodeID(1), NodeID(4)], from: NodeID(2),
                heir: NodeID(3))
        ).place
        #expect(placement?.node == NodeID(5), "neither the heir nor the spare shares a zone")
    }

    @Test func aDiskKeepsItsReserveUnlessItsNodeIsNamed() {
        let placer = Self.places([
            ("", false, [Self.disk(free: 59)]), ("", false, [Self.disk(free: 40)]),
            ("", false, [Self.disk(free: 9)]),
        ])
        func best(_ bytes: UInt64, _ space: ReplicaPlacer.SpaceRequirement) -> ReplicaPlacer.Choice
        {
            placer.best(
                for: Wish(bytes: bytes * Self.gigabyte, preference: .standIn, space: space))
        }
        // 5 % of 1,000 GiB stay free.
        #expect(best(9, .beyondReserve).place?.node == NodeID(1))
        let none = best(10, .beyondReserve)
        #expect(none.place == nil)
        #expect(Golden.mismatch(none.skipped.map(\.reason), "reserved space") == nil)
        #expect(best(10, .enough).place?.node == NodeID(1))
        #expect(best(40, .enough).place == nil, "no name makes room")
        var copy = placer
        #expect(copy.form(count: 3, space: .any).map(\.node) == [NodeID(1), NodeID(2), NodeID(3)])
    }

    @Test func copiesOnTheirWayCount() {
        var disks = [Self.disk(free: 100), Self.disk(free: 100), Self.disk(free: 90)]
        disks[0].fileSystem = 7
        disks[1].fileSystem = 7
        var placer = Self.places([("", false, disks)])
        let wish = Wish(bytes: 30 * Self.gigabyte, preference: .share)
        #expect(placer.best(for: wish).place?.disk == 0)
        placer.reserve(Placement(replica: .none, node: NodeID(1), disk: 0), bytes: wish.bytes)
        // The first two share their space: 70 GiB are left to both.
        #expect(placer.best(for: wish).place?.disk == 2)
        placer.expect(20 * Self.gigabyte, at: Placement(replica: .none, node: NodeID(1), disk: 2))
        let full = placer.best(for: wish)
        #expect(full.place == nil)
        #expect(Golden.mismatch(full.skipped.first?.reason, "pending copies") == nil)
    }
}
