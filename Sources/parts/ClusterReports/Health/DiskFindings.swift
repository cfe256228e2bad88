// Findings about the disks of nodes.

import ControllerCore
import HealthCore
import KVBase
import ShardCore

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
                findings.append(
                    Finding(
                        .diskFault, .warning, about: [.node(node.record.name), .disk(disk.path)],
                        text: "disk \(disk.path) of \(node.record.name) has failed",
                        advice: replace, isKnownError: true))
            }
            for disk in node.slowDisks(patience: controller.settings.illAfter) {
                findings.append(
                    Finding(
                        .diskFault, .warning, about: [.node(node.record.name), .disk(disk.path)],
                        text: "disk \(disk.path) of \(node.record.name) is slow",
                        advice: disk.isIll
                            ? "find what else uses the device; if nothing does: \(replace)"
                            : "the cluster is slow as a whole: reduce the load, or check the storage that its nodes share"
                    ))
            }
            for disk in node.disks {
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
                                : "\(100 - disk.freeBytes.percent(of: disk.totalBytes)) % full"),
                        advice: node.replicas == 0
                            ? "free space there: it holds no replicas"
                            : node.groups.contains(where: controller.canReplace)
                                ? "free space there, or: " + Shell.kvctl("drain", node.record.name)
                                : "free space there, or add a node: no other node can take its replicas",
                        isKnownError: disk.state == .full
                    ))
            }
        }
        return findings
    }
}
