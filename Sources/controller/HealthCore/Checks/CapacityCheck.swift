// RK084: the cluster as a whole is running out of disk space.

import TelemetryCore

public enum CapacityCheck {
    private static let noticeDays: UInt64 = 30
    /// Running out of space within this many days is a warning, because it takes about that long to get machines.
    private static let warningDays: UInt64 = 7
    /// The disk usage, in percent, that leaves enough space for the data of a failed node.
    private static let advisedPercent: UInt64 = 70

    /// Returns a finding if the disks will be full within `noticeDays`. `space` is the disk usage of all nodes, and
    /// `dataBytes` the size of the nodes' own files. Returns nil if these files are under a tenth of the used space:
    /// other programs then fill the disks, and more nodes are not the remedy.
    public static func finding(space: ResourceUsage, dataBytes: UInt64, bytesPerDay: UInt64?)
        -> Finding?
    {
        guard let rate = bytesPerDay, rate > 0, dataBytes >= space.used / 10 else { return nil }
        // In mebibytes, so that nothing overflows.
        let (used, total, daily) = (space.used >> 20, space.limit >> 20, max(1, rate >> 20))
        let hours = (total - min(used, total)) * 24 / daily
        guard hours < noticeDays * 24 else { return nil }
        let wanted = (used + noticeDays * daily) * 100 / advisedPercent
        let time =
            hours >= 48 ? "\(hours / 24) days" : hours >= 2 ? "\(hours) hours" : "less than 2 hours"
        return Finding(
            .clusterFilling, hours < warningDays * 24 ? .warning : .notice,
            text: "the cluster's disks are \(space.used.percent(of: space.limit)) % full, grow by "
                + "\(size(daily)) a day, and will be full in \(time)",
            advice: "add nodes or disks with \(size(wanted - min(wanted, total))) in all to stay "
                + "below \(advisedPercent) % for \(noticeDays) days, or delete data")
    }

    /// Formats a size, rounding up.
    private static func size(_ mebibytes: UInt64) -> String {
        mebibytes < 1 << 10 ? "\(mebibytes) MiB" : "\((mebibytes + 1_023) >> 10) GiB"
    }
}
