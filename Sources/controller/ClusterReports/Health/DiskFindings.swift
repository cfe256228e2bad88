// Findings about the disks of nodes.

import BalanceCore
import ControllerCore
import HealthCore
import KVBase
import ShardCore
import TelemetryCore

extension ClusterViews {
    func diskFindings(noticePercent: UInt64?) -> [Finding] {
        let limits = LimitCheck(
            percent: noticePercent ?? HealthThresholds(of: controller).limitPercent)
        var findings: [Finding] = []
        for node in currentNodes {
            var replace: String {
                "\(Shell.kvctl("replace", node.record.name)); keep the disk until that has finished"
            }
            for disk in node.disks where disk.state == .failed {
                findings.add(
                    .diskFault, .warning, about: [.node(node.record.name), .disk(disk.path)],
                    text: "disk \(disk.path) of \(node.record.name) has failed",
                    advice: replace, isKnownError: true)
            }
            for disk in node.slowDisks(patience: controller.settings.degradedAfter) {
                findings.add(
                    .diskFault, .warning, about: [.node(node.record.name), .disk(disk.path)],
                    text: "disk \(disk.path) of \(node.record.name) is slow",
                    advice: disk.isIll
                        ? "find what else uses the device; if nothing does: \(replace)"
                        : "the cluster is slow as a whole: reduce the load, or check the storage that its nodes share"
                )
            }
            for (index, disk) in node.disks.enumerated() {
                guard
                    let severity = limits.disk(
                        freeBytes: disk.freeBytes, totalBytes: disk.totalBytes,
                        isFull: disk.state == .full)
                else { continue }
                findings.append(
                    Finding(
                        .diskFull, severity, about: [.node(node.record.name), .disk(disk.path)],
                        text: "disk \(disk.path) of \(node.record.name) is "
                            + (disk.state == .full
                                ? "full: only deletes are accepted"
                                : "\(100 - disk.freeBytes.percent(of: disk.totalBytes)) % full"
                                    + forecast(.init(node: node.record.id, index: index))),
                        advice: node.replicas == 0
                            ? "free space there: it holds no replicas"
                            : node.groups.contains(where: controller.records.canReplace)
                                ? "free space there, or: "
                                    + Shell.kvctl("node drain", node.record.name)
                                : "free space there, or add a node: no other node can take its replicas",
                        isKnownError: disk.state == .full
                    ))
            }
        }
        return findings
    }

    /// Returns a finding if the cluster's disks will be full soon at a growth of `bytesPerDay`. That growth is summed
    /// over nodes, so a shared file system counts once for each node.
    func capacityFinding(bytesPerDay: UInt64?) -> Finding? {
        guard bytesPerDay != nil else { return nil }
        var (space, dataBytes) = (ResourceUsage(used: 0, limit: 0), UInt64(0))
        for node in currentNodes where !isDecommissioned(node) {
            guard let own = node.fileSystems.total else { continue }
            space = ResourceUsage(
                used: saturatingSum(space.used, own.used),
                limit: saturatingSum(space.limit, own.limit))
            dataBytes = node.disks.reduce(dataBytes) { saturatingSum($0, $1.dataBytes) }
        }
        return CapacityCheck.finding(space: space, dataBytes: dataBytes, bytesPerDay: bytesPerDay)
    }

    private func forecast(_ disk: SpaceReport.DiskID) -> String {
        guard let seconds = controller.balancer.space.secondsLeft(on: disk) else { return "" }
        return ", and will refuse writes in about "
            + (seconds < 7_200 ? "\(seconds / 60 + 1) min" : "\(seconds / 3_600) h")
    }
}
