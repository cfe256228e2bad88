// RK087, RK088: a daemon is short of memory, or was killed for lack of it.

import KVBase
import TelemetryCore

public enum MemoryCheck {
    /// The percentage of the memory limit from which memory pressure is reported, because little is left for the page
    /// cache. The alert KVMemoryPressure has the same threshold.
    private static let nearPercent: UInt64 = 90
    /// Above this percentage of the limit, the kernel must evict pages that are in use, and the daemon stalls.
    private static let exhaustedPercent: UInt64 = 97
    /// How long after its restart a daemon is reported as killed for lack of memory, as in the alert KVOutOfMemory. A
    /// clean restart clears the finding earlier.
    private static let killReportedFor = Nanoseconds.seconds(3_600)

    public static func findings(of daemon: Subject, _ memory: MemoryState, uptime: Nanoseconds)
        -> [Finding]
    {
        let advice =
            "raise its memory limit, or move other processes off its machine"
            + (daemon.kind == .node ? "; or lower its cache setting" : "")
        let limit = "\(memory.usage.limit >> 20) MiB"
        var findings: [Finding] = []
        if memory.followsKill, uptime < killReportedFor {
            var finding = Finding(
                .outOfMemory, .risk, about: [daemon],
                text: "\(daemon.name) was killed for lack of memory, and has restarted",
                advice: advice, isKnownError: true)
            finding.age = uptime
            findings.append(finding)
        }
        let percent = memory.usage.used.percent(of: memory.usage.limit)
        if percent >= nearPercent {
            findings.append(
                Finding(
                    .memoryPressure, percent >= exhaustedPercent ? .impaired : .caution,
                    about: [daemon],
                    text:
                        "\(percent) % of the \(limit) of memory available to \(daemon.name) is in use",
                    advice: advice))
        }
        return findings
    }
}
