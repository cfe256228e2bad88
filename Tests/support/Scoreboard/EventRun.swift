// Scenarios with a script: failures, and loads that depend on the placement or end.

import ControllerCore
import FleetCore
import KVBase
import ShardCore

struct EventRun {
    /// Stopped for 150 ms of every 170 ms.
    private static let stall: UInt32 = 880

    let bed: Testbed

    // MARK: Load

    func settle() throws(DatabaseError) {
        let start = bed.second
        while bed.second - max(start, bed.activeAt) < BalanceRun.quietSeconds,
            bed.second - start < BalanceRun.secondsMax
        {
            try bed.advance()
        }
    }

    /// Loads the groups of as few leaders as possible, so that transfers alone can give each node one of them.
    func loadColocatedLeaders() {
        let groups = bed.traffic.shards.compactMap { placed in
            bed.group(placed.shard.group).map { (table: placed.table, group: $0) }
        }
        // Bipartite matching of groups to their members, by augmenting paths.
        var matched: [Int: Int] = [:]
        func match(_ index: Int, _ visited: inout Set<Int>) -> Bool {
            for node in groups[index].group.members where visited.insert(node).inserted {
                if let other = matched[node], !match(other, &visited) { continue }
                matched[node] = index
                return true
            }
            return false
        }
        for index in groups.indices.sorted(by: { groups[$0].group.leader < groups[$1].group.leader }
        ) {
            var visited: Set<Int> = []
            guard match(index, &visited) else { continue }
            let table = groups[index].table
            bed.traffic.tables[table] = bed.traffic.tables[table].serving(.points(200, writing: 0))
        }
        bed.measure()
    }

    /// While the round that has spread the first table is still open.
    func turnToTheSecondTable() throws(DatabaseError) {
        try bed.advance(seconds: 30)
        bed.traffic.tables[1].streams = bed.traffic.tables[0].streams
        bed.traffic.tables[0].streams = []
        bed.measure()
    }

    func expectNoCopies(_ score: inout Score) throws(DatabaseError) {
        let shards = bed.traffic.shards.map(\.shard)
        var overloads = 0
        for _ in 0..<600 {
            try bed.advance()
            overloads += bed.fleet.controller.overloads.count
        }
        score.remark = "\(bed.traffic.shards.count) shards, overloaded for \(overloads) s"
        score.require(bed.traffic.shards.map(\.shard) == shards && overloads == 0, "no reaction")
    }

    func comparePutRate(_ score: inout Score) {
        let ratio =
            bed.layout.servedIntensity(offered: 1) / bed.layout.even.servedIntensity(offered: 1)
        score.remark = "put rate \(decimal(ratio)) of the best layout"
        if score.nodes == 3 { score.require(ratio >= Target.putRate, "put rate") }
    }

    func endLoad(_ score: inout Score) throws(DatabaseError) {
        try settle()
        let (shards, start) = (bed.traffic.shards.count, bed.second)
        bed.intensity = { _ in 0 }
        while bed.traffic.shards.count > 1, bed.second - start < 2 * BalanceRun.secondsMax {
            try bed.advance()
        }
        score.remark = "\(shards) -> \(bed.traffic.shards.count) shards in \(bed.second - start) s"
        score.require(shards > 1 && bed.traffic.shards.count == 1, "split, then merged")
    }

    // MARK: Failures

    private func leads(_ node: Int) -> Bool { bed.layout.groups.contains { $0.leader == node } }

    private func busyGroup() throws(DatabaseError) -> Layout.Group {
        guard let group = bed.layout.groups.first(where: { $0.requests.count > 0 }) else {
            throw DatabaseError(.unavailable, "the table has no leader")
        }
        return group
    }

    func stallFollower(_ score: inout Score) throws(DatabaseError) {
        try bed.advance(seconds: 30)
        let group = try busyGroup()
        let bytes = bed.fleet.model.receivedBytes
        bed.stalled[group.members.filter { $0 != group.leader }[0]] = Self.stall
        var keepsLeader = true
        for second in 0..<120 {
            if second == 16 { bed.stalled = [:] }
            try bed.advance()
            if try busyGroup().leader != group.leader { keepsLeader = false }
        }
        score.remark =
            "the leader \(keepsLeader ? "stays" : "changes"), \(bed.fleet.model.receivedBytes - bytes) bytes move"
        score.require(keepsLeader && bed.fleet.model.receivedBytes == bytes, "no reaction")
    }

    func stallLeader(_ score: inout Score) throws(DatabaseError) {
        try bed.advance(seconds: 30)
        let node = try busyGroup().leader
        bed.stalled[node] = Self.stall
        var leftAfter = 1
        for second in 1...120 {
            try bed.advance()
            if leads(node) { leftAfter = second + 1 }
        }
        score.remark = leads(node) ? "leaders never leave" : "leaders leave after \(leftAfter) s"
        score.require(leftAfter <= Target.stallSeconds, "leaders leave")
    }

    func stallAll(_ score: inout Score) throws(DatabaseError) {
        try settle()
        let before = bed.operationCount
        for node in bed.fleet.nodes.indices {
            bed.stalled[node] = Self.stall - UInt32(node % 3) * 50
        }
        try bed.advance(seconds: 120)
        score.remark = "\(bed.operationCount - before) operations"
        score.require(bed.operationCount == before, "no reaction")
    }

    func crashRepeatedly(_ score: inout Score) throws(DatabaseError) {
        try bed.advance(seconds: 30)
        let node = try busyGroup().leader
        var returns = 0
        for _ in 0..<5 {
            bed.fleet.kill(node)
            try bed.advance(seconds: 4)
            bed.fleet.restart(node)
            var hasLed = false
            for _ in 0..<16 {
                try bed.advance()
                hasLed = hasLed || leads(node)
            }
            if hasLed { returns += 1 }
        }
        score.remark = "leads again after \(returns) of 5 crashes"
        score.require(returns <= Target.returnsAfterCrashes, "probation")
    }

    /// The table's leader dies four times, which is once more than there are spares.
    func killInTurn(_ score: inout Score) throws(DatabaseError) {
        try bed.advance(seconds: 30)
        var repairAfter: Int?
        for _ in 0..<4 {
            let bytes = bed.fleet.model.receivedBytes
            bed.fleet.kill(try busyGroup().leader)
            var second = 0
            while second < 30 || bed.activeAt == bed.second && second < 300 {
                try bed.advance()
                second += 1
                if repairAfter == nil, bed.fleet.model.receivedBytes > bytes {
                    repairAfter = second
                }
            }
        }
        let outage =
            bed.fleet.model.outages.map { ($0.to ?? bed.fleet.now) - $0.from }.max() ?? .zero
        score.remark =
            "repair starts after \(seconds(repairAfter)), longest outage \(outage.count / 1_000_000) ms"
        score.require(repairAfter != nil && outage <= .seconds(1), "availability")
    }
}
