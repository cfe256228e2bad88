import OperatorClient

/// Prints the findings about a cluster, even if no controller is active.
enum DoctorCommand {
    static let command = Command(
        path: ["cluster", "doctor"], summary: "diagnose problems and suggest remedies",
        details: "Exits 5 unless the cluster is healthy. Notices do not affect the exit code.",
        flags: [KnownTopology.flag], examples: ["cluster doctor --dir /tmp/rk"],
        run: doctor)

    private static func doctor(_ invocation: Invocation) throws(Failure) -> ExitCode {
        let cluster = try Cluster(invocation)
        let file = try KnownTopology.find(invocation)
        do throws(Failure) {
            let result = try cluster.call(API.Doctor())
            invocation.output.print(result) {
                OperationReport.findings(file?.advising($0) ?? $0, $1) + (file?.stopHint($0) ?? [])
            }
            return result.knownVerdict == .healthy ? .ok : .unhealthy
        } catch {
            if let outage = ControllerOutage.diagnose(error, in: cluster) {
                invocation.output.print(local: outage) {
                    OperationReport.findings($0, $1) + (file?.stopHint($0) ?? [])
                }
            }
            throw error
        }
    }
}
