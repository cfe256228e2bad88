import AdminAPI
import DeployCore
import KVBase
import OperatorClient
import Synchronization

/// Calls the cluster by running kvctl, possibly of the previous release, on a controller's host. This needs
/// no login, and no route besides SSH.
///
/// A call moves on to the next host if its outcome is unknown, so it must be safe to repeat.
public final class ClusterCalls: Sendable {
    public struct Reply: Sendable {
        public var host: String
        /// kvctl's exit code.
        public var status: Int
        public var text: String
        /// The last lines of kvctl's standard error.
        public var message: String

        /// The output parsed as JSON, or JSON null if it is not valid.
        public var json: JSONValue { JSONValue(parsing: Bytes(text.utf8)) ?? .null }

        public var error: DeployError { DeployError(.init(kvctlStatus: status), message) }

        /// Whether the cluster itself produced this reply. Otherwise it may come from a broken kvctl, a missing
        /// certificate or a partitioned host.
        fileprivate var isFromCluster: Bool {
            status == 0 || status == 7 || !text.isEmpty && status <= 5
        }
    }

    private let fleet: Fleet
    private let addresses: String
    /// The controllers' hosts in the order in which to try them, beginning with the host that most recently got an
    /// answer from the cluster.
    private let hosts: Mutex<[Topology.Host]>

    /// `formerControllers` are the RPC addresses of controllers that are still members, but no longer in the topology.
    public init(_ topology: Topology, _ fleet: Fleet, formerControllers: [String] = []) {
        self.fleet = fleet
        let listed = topology.controllerAddresses.map { "\($0)" }
        addresses = (listed + formerControllers.filter { !listed.contains($0) }).joined(
            separator: ",")
        hosts = Mutex(topology.controllerHosts)
    }

    /// Runs a kvctl `command`, such as `user add`, and returns its JSON output. Throws unless it exits with 0.
    @discardableResult
    public func call(
        _ command: String, _ arguments: [String] = [], flags: [String] = [], input: Bytes = [],
        timeout: Nanoseconds = .seconds(60)
    ) throws(DeployError) -> JSONValue {
        let reply = try reply(command, arguments, flags: flags, input: input, timeout: timeout)
        guard reply.status == 0 else { throw reply.error }
        return reply.json
    }

    /// Runs a kvctl command on one controller's host after another (only the first unless `failsOver`) until the
    /// cluster answers. Returns the reply whatever its exit code, and throws only if no host could run kvctl.
    public func reply(
        _ command: String, _ arguments: [String] = [], flags: [String] = [], input: Bytes = [],
        timeout: Nanoseconds = .seconds(60), failsOver: Bool = true
    ) throws(DeployError) -> Reply {
        let words =
            command.split(separator: " ").map(String.init) + flags
            + ["-o", "json", "--controllers", addresses, "--"] + arguments
        var replies: [Reply] = []
        var failure = DeployError(.unreachable, "no controller's host is reachable")
        for host in hosts.withLock({ $0 }).prefix(failsOver ? .max : 1) {
            do throws(DeployError) {
                let result = try fleet.session(host.name).run(
                    script(words, on: host), input: input, timeout: timeout)
                let reply = Reply(
                    host: host.name, status: result.status, text: result.text, message: result.cause
                )
                if reply.isFromCluster {
                    hosts.withLock { all in all = [host] + all.filter { $0.name != host.name } }
                    return reply
                }
                replies.append(reply)
            } catch {
                failure = error
            }
        }
        // A host without kvctl or a certificate tells the least about the cluster.
        guard
            let reply = replies.first(where: { $0.status != 4 && $0.status < 126 }) ?? replies.first
        else { throw failure }
        return reply
    }

    /// Runs a read-only kvctl command and decodes its output. Exit code 5, for an unhealthy cluster, is accepted too.
    public func view<View: Decodable>(_ command: String, as type: View.Type) throws(DeployError)
        -> View
    {
        let reply = try reply(command)
        let json = reply.json
        guard [0, 5].contains(reply.status), !json.fields.isEmpty else { throw reply.error }
        do {
            return try json.decoded()
        } catch {
            throw DeployError(.failed, host: reply.host, error.message)
        }
    }

    /// Returns the script that runs kvctl with the arguments `words`. It authenticates with the certificate of the
    /// host's controller if there is one, which is only the case if the cluster requires authentication.
    private func script(_ words: [String], on host: Topology.Host) -> Script {
        """
        unset "${!KVCTL_@}"
        identity=\(host.controller?.identityDirectory ?? "")
        [ ! -f "$identity"/certificate.pem ] || export KVCTL_IDENTITY=$identity
        kvctl \(words)
        """
    }
}
