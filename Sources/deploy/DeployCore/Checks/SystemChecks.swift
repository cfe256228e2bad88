// Whether each host is accessible, distinct, and able to run the packages.

import KVBase

enum SystemChecks {
    private static let supported = ["debian 12", "debian 13"]
    /// The oldest supported systemd version, which is the first that looks up credentials in /etc/credstore.
    private static let systemdVersionMin = 251
    private static let reinstall = "use Debian 12 or 13"

    static func findings(_ topology: Topology, _ seen: CheckObservations) -> [CheckFinding] {
        var findings: [CheckFinding] = []
        var hostsByInstance: [String: String] = [:]
        for host in topology.hosts {
            if let error = seen.errors[host.name] { findings.append(access(host, error)) }
            guard let facts = seen.facts[host.name] else { continue }
            if let other = hostsByInstance.updateValue(host.name, forKey: facts.system.instance) {
                findings.append(
                    CheckFinding(
                        .failure, .sameMachine, host: host.name,
                        "SSH reaches the same machine as for \(other)",
                        remedy: "correct `address` or `ssh` of one of the two hosts"))
            }
            findings += platform(host.name, facts.system)
            if let problem = seen.packageProblems[host.name] {
                let isInstalled = topology.desired(host).packages.allSatisfy {
                    facts.packages[$0] != nil
                }
                findings.append(
                    CheckFinding(
                        isInstalled ? .warning : .failure, .packages, host: host.name, problem,
                        remedy:
                            "set `packages` to a directory with one version's .deb files for \(facts.system.platform) on \(facts.system.architecture)"
                    ))
            }
        }
        // Each host that could be inspected has reported this problem already.
        if let problem = seen.packageSourceProblem, seen.packageProblems.isEmpty {
            findings.append(
                CheckFinding(
                    .failure, .packages, host: nil, problem,
                    remedy: "set `packages` to a directory with one version's .deb files"))
        }
        return findings
    }

    /// Returns a note if hosts with different distributions get the same package files.
    static func notes(_ seen: CheckObservations) -> [ApplyRemark] {
        let platforms = Set(seen.commonPackageUsers.compactMap { seen.facts[$0]?.system.platform })
        guard platforms.count > 1 else { return [] }
        return [
            ApplyRemark(
                .packages,
                "hosts with \(platforms.sorted().joined(separator: " and ")) get the same packages, which "
                    + "depend on the libraries of one distribution; put each distribution's build into a "
                    + "subdirectory of that name")
        ]
    }

    private static func access(_ host: Topology.Host, _ error: DeployError) -> CheckFinding {
        let (code, remedy): (CheckFinding.Code, String) =
            switch error.kind {
            case .unreachable:
                (
                    .ssh,
                    "make `ssh \(Shell.quote(host.ssh))` work, or set the host's `ssh` to another user or alias"
                )
            case .unprivileged:
                (
                    .sudo,
                    "connect as root, or let the user run /bin/sh with sudo; give a password with --sudo-password-file"
                )
            default: (.incomplete, "fix the cause, and check again")
            }
        return CheckFinding(
            .failure, code, host: host.name, error.message,
            remedy: remedy)
    }

    private static func platform(_ host: String, _ system: SystemFacts)
        -> [CheckFinding]
    {
        let name = "\(system.distribution) \(system.release)"
        guard !system.architecture.isEmpty else {
            return [
                CheckFinding(
                    .failure, .distribution, host: host, "\(name) has no dpkg", remedy: reinstall)
            ]
        }
        var findings: [CheckFinding] = []
        if !supported.contains(name) {
            findings.append(
                CheckFinding(
                    .warning, .distribution, host: host, "\(name) is not a tested distribution",
                    remedy: reinstall + ", or packages built on this distribution"))
        }
        if (system.systemdVersion ?? 0) < systemdVersionMin {
            findings.append(
                CheckFinding(
                    .failure, .systemd, host: host,
                    system.systemdVersion.map { "systemd \($0) is too old" }
                        ?? "systemd is not running",
                    remedy: "boot the host with systemd \(systemdVersionMin) or later"))
        }
        return findings
    }
}
