import KVBase

/// The measured CPU times that accompany a node's load report. All are in microseconds.
public struct LoadTimings: Hashable, Sendable {
    /// For each entry of `LoadReport.groups`, in the same order, the microseconds of its leader cost that were measured
    /// rather than estimated. `shards` and `heat` hold the same for the report's lists of those names.
    public var groups: [UInt32] = []
    public var shards: [UInt32] = []
    public var heat: [UInt32] = []
    /// The microseconds of CPU time that the process used since the previous report, excluding scripts, collection
    /// commands, lists and idle work.
    public var untimed: UInt32 = 0
    /// The estimated microseconds of CPU time (`NodeTime.weight`) of the untimed requests since the previous report.
    public var weight: UInt32 = 0

    public init() {}

    func encode(into writer: inout ByteWriter) {
        for times in [groups, shards, heat] { writer.write(list: times) { $0.write($1) } }
        writer.write(untimed)
        writer.write(weight)
    }

    init(from reader: inout ByteReader) throws(DatabaseError) {
        func times() throws(DatabaseError) -> [UInt32] {
            try reader.readList(elementBytesMin: 4) { (reader) throws(DatabaseError) in
                try reader.readUInt32()
            }
        }
        groups = try times()
        shards = try times()
        heat = try times()
        untimed = try reader.readUInt32()
        weight = try reader.readUInt32()
    }
}

extension LoadReport {
    /// Returns the report with its estimated costs multiplied by `price`, the ratio of real to estimated CPU time, and
    /// with `timings` cleared. Measured time is not scaled, or each change of the price would look like a change of
    /// load.
    public func priced(at price: RequestPrice) -> LoadReport {
        guard let timings else { return self }
        func convert(_ cost: inout LoadCost, timed: UInt32) {
            let timed = UInt64(min(timed, cost.leader))
            // A node that measures all of the leader's cost also gives the followers' cost as CPU time.
            guard timed < cost.leader else { return }
            cost.follower = UInt32(clamping: UInt64(cost.follower) * price.permille / 1_000)
            cost.leader = UInt32(
                clamping: timed + (UInt64(cost.leader) - timed) * price.permille / 1_000)
        }
        var report = self
        for (index, timed) in zip(groups.indices, timings.groups) {
            convert(&report.groups[index].cost, timed: timed)
        }
        for (index, timed) in zip(shards.indices, timings.shards) {
            convert(&report.shards[index].cost, timed: timed)
        }
        for (index, timed) in zip(heat.indices, timings.heat) {
            let time = heat[index].heat.time
            let timed = min(UInt64(timed), time)
            report.heat[index].heat.time = timed + (time - timed) * price.permille / 1_000
        }
        report.timings = nil
        return report
    }
}
