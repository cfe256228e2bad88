// The controllers know neither the topology file nor its names for the hosts, so kvctl adds them to their advice.

import DeployCore
import HealthCore
import KVBase

extension KnownTopology {
    /// Returns a line that suggests `kvctl cluster start` if `view` has a finding that `kvctl cluster stop` can cause;
    /// otherwise an empty array. It is only a hint, because only the hosts know whether they were stopped that way.
    func stopHint(_ view: DoctorView) -> [String] {
        let codes: [FindingCode] = [.noActiveController, .nodeInMaintenance, .repairOff]
        guard view.findings.contains(where: { codes.map(\.rawValue).contains($0.code) })
        else { return [] }
        return [
            "if hosts were stopped with kvctl cluster stop, first run: "
                + Shell.kvctl(words: ["cluster", "start", path], flags: [])
        ]
    }

    /// Returns `view` with extended advice for each host whose daemons are all down. The added advice uses this
    /// topology file's path and host names.
    func advising(_ view: DoctorView) -> DoctorView {
        let outages = [FindingCode.nodeDown, .routerDown, .controllerMissing].map(\.rawValue)
        func daemons(_ findings: [DoctorView.Finding]) -> [String] {
            findings.compactMap { $0.subjects?.first }.filter {
                DaemonRole(rawValue: $0.kind) != nil
            }
            .map(\.name)
        }
        func isOutage(_ finding: DoctorView.Finding) -> Bool {
            outages.contains(finding.code) && finding.severity != "notice"
        }
        // A node that its peers still hear proves that its host runs.
        let heard = view.findings.filter { $0.code == FindingCode.nodeUnreachable.rawValue }
        let advice = LostHostAdvice(
            topology, path: path,
            down: Set(daemons(view.findings.filter(isOutage))).subtracting(daemons(heard)))
        var result = view
        for (index, finding) in view.findings.enumerated() {
            if finding.code == FindingCode.hostDown.rawValue {
                guard let daemon = finding.subjects?.dropFirst().first,
                    let text = advice.text(forHostOf: daemon.name)
                else { continue }
                result.findings[index].advice =
                    "check its power and network, and start its daemons; " + text
            } else if isOutage(finding), let text = daemons([finding]).first.flatMap(advice.text) {
                // A host with a single daemon has no finding of its own.
                result.findings[index].advice += "; " + text
            }
        }
        return result
    }
}
