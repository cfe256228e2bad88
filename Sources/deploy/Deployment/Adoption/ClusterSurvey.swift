import AdminAPI
import DeployCore
import TextDecoding
import TopologyFile

/// Inspects an installed cluster for `kvctl cluster init`. The fleet's hosts are named after their SSH destinations.
public struct ClusterSurvey {
    private let fleet: Fleet

    public init(_ fleet: Fleet) { self.fleet = fleet }

    /// Derives a topology from an installed cluster. It reads the hosts at the SSH `destinations`, which must be
    /// connected already, asks their controllers for the other hosts, and reads those too.
    public func run(from destinations: [String]) throws(DeployError) -> Adoption {
        var hosts = try read(destinations)
        let cluster = try cluster(of: hosts)
        // Daemons announce their own addresses, so these are checked like any other input.
        let others = cluster.destinations(missingFrom: hosts).filter(TopologyFile.isSSHDestination)
        try fleet.connect(others.map { SSHTarget(name: $0, destination: $0) })
        do throws(DeployError) {
            hosts += try read(others)
        } catch {
            guard error.kind == .unreachable else { throw error }
            throw DeployError(
                .unreachable, host: error.host,
                "\(error.message)\nif this host has another SSH destination, add it with --from")
        }
        return try Adoption(cluster, hosts: hosts)
    }

    private func cluster(of hosts: [InstalledHost]) throws(DeployError) -> InstalledCluster {
        let calls = ClusterCalls(try Topology(controllersOf: hosts), fleet)
        let status = try calls.view("status", as: StatusView.self)
        var members: [InstalledCluster.Member] = []
        members += status.controllers.map { .init(.controller, name: $0.name, addresses: [$0.rpc]) }
        members += status.nodes.map { .init(.node, name: $0.name, addresses: [$0.rpc]) }
        let routers = (status.routerMembers ?? []).map { ($0.name, [$0.resp, $0.admin]) }
        members += routers.map { .init(.router, name: $0, addresses: $1) }
        var settings: [String: String] = [:]
        for setting in try calls.call("config list")["settings"].elements
        where setting["isDefault"].bool == false {
            settings[setting["name"].text] = setting["value"].text
        }
        let mode = try calls.call("security status")["mode"].text
        return InstalledCluster(members: members, settings: settings, isSecure: mode != "open")
    }

    private func read(_ destinations: [String]) throws(DeployError) -> [InstalledHost] {
        let progress = fleet.progress
        let hosts = try fleet.all(destinations) { (session) throws(DeployError) in
            try progress.step(session.name, "reading the settings") { () throws(DeployError) in
                try Self.read(session)
            }
        }
        return destinations.compactMap { hosts[$0] }
    }

    private static func read(_ session: HostSession) throws(DeployError) -> InstalledHost {
        func text(_ path: String) throws(DeployError) -> String? {
            try session.readFile(path).map { String(decoding: $0, as: UTF8.self) }
        }
        let lines = try session.require("list the daemons", inventory).split(separator: "\n").map(
            String.init)
        guard lines.count > 2 else {
            throw DeployError(
                .refused, host: session.name, "no Rangekeeper unit is enabled or running")
        }
        var host = InstalledHost(
            ssh: session.name, hostname: lines[0], version: lines[1], daemons: [])
        for instance in lines[2...] {
            let daemon = Topology.Daemon(
                role: DaemonRole(rawValue: instance) ?? .node, name: instance)
            let content = try session.readFile(daemon.settingsPath) ?? []
            let file: String
            do throws(TextDecodingError) {
                file = try TextDecoder.text(of: content)
            } catch {
                throw DeployError(
                    .refused, host: session.name, "\(daemon.settingsPath), \(error.message)")
            }
            try host.add(daemon, file: file)
        }
        host.socketOverride = try text(RouterSocket.path)
        host.socketDropIns = try session.require(
            "read the router's socket",
            """
            for file in $(systemctl show --value -p DropInPaths \(RouterSocket.unit)); do cat "$file"; echo; done
            """)
        return host
    }

    /// A script that prints the host name, the package version, and one line for each daemon that is enabled or
    /// running: `controller`, `router` or a node's name.
    private static let inventory: Script = """
        uname -n
        dpkg-query -W -f '${Version}' rangekeeper-common || exit 0
        echo
        in_use() { systemctl -q is-active "$1" || systemctl -q is-enabled "$1"; }
        if in_use kvcontrollerd.service; then echo controller; fi
        for file in /etc/rangekeeper/*.ini; do
            name=$(basename "$file" .ini)
            if [ -f "$file" ] && in_use "kvnode@$name.service"; then echo "$name"; fi
        done
        if in_use kvrouter.service || in_use kvrouter.socket; then echo router; fi
        """
}
