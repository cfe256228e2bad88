// What `doctor` and `cluster health` report when no controller is active.

import HealthCore
import OperatorClient
import Threads

enum ControllerOutage {
    /// The timeout, in seconds, of the request that checks each controller. It is short, because the command's failed
    /// request has already waited for its full timeout.
    private static let probeSeconds = 1.0

    /// Queries all controllers after a request failed with `failure`, and returns a `doctor` report that none is
    /// active. Returns nil if the failure is not transient, or if a controller is active after all.
    static func diagnose(_ failure: Failure, in cluster: Cluster) -> DoctorView? {
        guard failure.isTransient else { return nil }
        var names = cluster.controllerNames
        var addresses = cluster.controllers.addresses
        var responses = probe(addresses, cluster)
        // A standby knows the names of its peers, and those that the command line omits.
        let responding = responses.compactMap { $0?.name }
        let peers = responses.flatMap { $0?.controllers ?? [] }.filter {
            !responding.contains($0.name)
        }
        for peer in peers { names[peer.rpc] = peer.name }
        let omitted = Set(peers.map(\.rpc)).subtracting(addresses).sorted()
        addresses += omitted
        responses += probe(omitted, cluster)
        guard !responses.contains(where: { $0?.acting == true }) else { return nil }

        let finding = Finding.noActiveController(
            unreachable: zip(addresses, responses).filter { $0.1 == nil }.map {
                names[$0.0] ?? $0.0
            },
            standby: responses.compactMap { $0?.name },
            halted: responses.compactMap { $0?.metadataWentBack == true ? $0?.name : nil })
        var view = DoctorView(
            verdict: ClusterVerdict.uncontrolled.rawValue,
            findings: [
                DoctorView.Finding(
                    code: finding.code.rawValue, severity: finding.severity.name,
                    text: finding.text, advice: finding.advice, runbook: finding.runbook,
                    subjects: finding.subjects.map {
                        SubjectView(kind: $0.kind.rawValue, name: $0.name)
                    })
            ])
        (view.health, view.summary) = (finding.state.name, finding.text)
        return view
    }

    private static func probe(_ addresses: [String], _ cluster: Cluster) -> [ControllersView?] {
        let (identity, seconds) = (cluster.controllers.identity, min(probeSeconds, cluster.timeout))
        return inParallel(addresses, atOnce: 16) { (address) -> ControllersView? in
            let deadline = Deadline(seconds: seconds)
            return try? ControllerConnection(
                address: address, identity: identity, deadline: deadline
            ).call(API.ListControllers(), deadline: deadline).body
        }
    }
}
