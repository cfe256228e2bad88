import AdminAPI
import Glibc
import KVBase

/// Finds the active controller among several addresses, and keeps the connection for later admin requests.
public final class ControllerClient {
    /// `host:port` of each controller; not empty.
    public let addresses: [String]
    /// The client certificate; nil for an anonymous connection without TLS.
    public let identity: ClientIdentity?
    private var connection: ControllerConnection?

    public init(addresses: [String], identity: ClientIdentity? = nil) {
        precondition(!addresses.isEmpty)
        self.addresses = addresses
        self.identity = identity
    }

    /// Sends one request to the active controller. It tries each address and follows the redirects of standbys, and
    /// repeats that until `deadline` while an election is in progress.
    ///
    /// A request is sent again only if no connection was made or a standby refused it. A request that may have been
    /// carried out is never repeated.
    public func call(
        _ verb: String, _ arguments: JSONValue = [:], deadline: Deadline
    ) throws(ClientError) -> JSONValue {
        if connection == nil, addresses.count > 1 { connection = connectToNewest(deadline) }
        if let connection {
            do throws(ClientError) {
                return try connection.call(verb, arguments, deadline: deadline)
            } catch {
                if !error.isResponse { self.connection = nil }
                guard error.kind == .answered(.notLeader) else { throw error }
            }
        }
        while true {
            let began = Deadline.now()
            var failures: [String] = []
            var last = ClientError(.unreachable, "")
            var isElecting = false
            var candidates = addresses
            var index = 0
            while index < candidates.count {
                let address = candidates[index]
                index += 1
                do throws(ClientError) {
                    // One dead host must not use up the time of the others.
                    let limited =
                        addresses.count > 1 ? deadline.limited(toSeconds: 2) : deadline
                    connection = try ControllerConnection(
                        address: address, identity: identity, deadline: limited)
                } catch {
                    failures.append(error.message)
                    last = error
                    continue
                }
                do throws(ClientError) {
                    return try connection!.call(verb, arguments, deadline: deadline)
                } catch {
                    if !error.isResponse { connection = nil }
                    guard error.kind == .answered(.notLeader) else { throw error }
                    failures.append(error.message)
                    last = error
                    isElecting = true
                    if !error.redirect.isEmpty, !candidates[..<index].contains(error.redirect) {
                        candidates.insert(error.redirect, at: index)
                    }
                }
            }
            // Another round that the deadline cuts off would know less than this one.
            let round = Double(Deadline.now() - began) / 1e9
            if isElecting, deadline.secondsLeft > 2 * Self.retrySeconds + round {
                usleep(UInt32(Self.retrySeconds * 1e6))
                continue
            }
            throw ClientError(
                last.kind,
                "no controller answers: " + failures.joined(separator: "; "))
        }
    }

    /// Asks every address whether its controller is active, and returns a connection to the active one with the highest
    /// term, or nil if there is none. After a metadata restore, a former controller may still claim to be active,
    /// although no node obeys it.
    private func connectToNewest(_ deadline: Deadline) -> ControllerConnection? {
        var newest: (term: UInt64, connection: ControllerConnection)?
        for address in addresses {
            let limited = deadline.limited(toSeconds: Self.probeSeconds)
            guard
                let connection = try? ControllerConnection(
                    address: address, identity: identity, deadline: limited),
                let response = try? connection.call(API.ListControllers(), deadline: limited),
                let term = response.activeTerm, newest.map({ term > $0.term }) ?? true
            else { continue }
            newest = (term, connection)
        }
        return newest?.connection
    }

    /// The pause between two passes over the addresses during an election.
    private static let retrySeconds = 0.1
    /// How long one controller may take to report whether it is active.
    private static let probeSeconds = 0.5
}

extension ClientError {
    /// Whether the daemon answered, so that the connection is still good.
    var isResponse: Bool {
        if case .answered = kind { return true }
        return false
    }
}
