import BuildInfo
import Glibc

/// The executable and rule files of a playground's Prometheus. They are saved in the playground's state and reused
/// until `--with-prometheus` is given again.
struct PrometheusPlan: Codable, Hashable {
    /// The path of the executable.
    var binary: String
    /// The directory that holds the subdirectories `rules` and `alerts`.
    var rules: String
    /// The directory of the installed runbooks, or nil if there is none. If it is set, alerts link to the runbooks that
    /// a controller serves.
    var runbooks: String?

    /// Returns the port of Prometheus in a playground whose first port is `base`. It follows the ports reserved for
    /// routers.
    static func port(base: Int) -> Int { base + 2 * PlaygroundPlan.routersMax }

    /// Finds Prometheus on the PATH, and its rules in `directory` or else near `binaries`.
    static func locate(rulesIn directory: String?, binaries: String) throws(Failure) -> Self {
        guard let binary = program() else {
            throw Failure(
                .failure,
                "--with-prometheus: there is no program 'prometheus' on the PATH;"
                    + " on Debian: apt-get install prometheus")
        }
        let shipped = ShippedFiles.find(
            ["share/rangekeeper/dashboards/prometheus", "dashboards/prometheus"], near: binaries)
        guard let rules = directory ?? shipped else {
            throw Failure(
                .failure,
                "--with-prometheus: no alert rules found next to \(binaries): specify them with --rules DIR"
            )
        }
        guard let absolute = LocalFiles.realPath(rules) else { throw .system("--rules \(rules)") }
        let plan = Self(
            binary: binary, rules: absolute,
            runbooks: ShippedFiles.runbooks(near: binaries))
        guard access(plan.rules + "/alerts", R_OK) == 0 else {
            throw Failure(.failure, "--rules \(rules): it has no directory 'alerts'")
        }
        return plan
    }

    private static func program() -> String? {
        let path = getenv("PATH").map { String(cString: $0) } ?? "/usr/bin:/bin"
        return path.split(separator: ":").map { "\($0)/prometheus" }
            .first { access($0, X_OK) == 0 }
    }

    /// Returns a `prometheus.yml` that discovers its targets through `controllers`.
    func configuration(asking controllers: [DaemonPlan]) -> String {
        let pages = runbooks == nil ? nil : controllers.first?.url
        var lines = [
            "# Written by kvctl playground.",
            "global:",
            "  scrape_interval: 2s",
            "  evaluation_interval: 2s",
            "  external_labels:",
            "    cluster: playground",
            "    runbooks: \(Self.quoted(pages.map { $0 + "/runbooks" } ?? ""))",
            "rule_files:",
            "  - \(Self.quoted(rules + "/rules/*.yml"))",
            "  - \(Self.quoted(rules + "/alerts/*.yml"))",
            "scrape_configs:",
        ]
        for kind in [DaemonPlan.Kind.controller, .node, .router] {
            lines += ["  - job_name: \(kind.program)", "    http_sd_configs:"]
            for controller in controllers {
                let url = "\(controller.url)/targets/\(kind.program)"
                lines.append("      - url: \(Self.quoted(url))")
                lines.append("        refresh_interval: 2s")
            }
        }
        return lines.joined(separator: "\n") + "\n"
    }

    /// Quotes `text` for YAML, which accepts every JSON string.
    private static func quoted(_ text: String) -> String {
        JSONValue.string(text).encoded(pretty: false)
    }
}
