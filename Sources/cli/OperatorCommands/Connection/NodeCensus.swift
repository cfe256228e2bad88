// Queries each node directly for what it stores. Needs no controller.

import Glibc
import KVBase
import OperatorClient
import ShardCore
import Threads

struct NodeCensus {
    /// The inventories of the nodes that responded.
    private(set) var inventories: [NodeInventory] = []
    /// The nodes that responded, each with the address at which it did.
    private(set) var responders: [(address: String, name: String, formatVersion: UInt8)] = []
    /// The addresses of the nodes that did not respond, each with the reason.
    private(set) var failures: [(address: String, reason: String)] = []
    /// Whether some nodes did not respond because authentication failed on either side.
    private(set) var hasAuthenticationFailures = false
    /// A hash of the inventories, which is equal for two rounds that found the same state.
    private var fingerprint = 0

    private static let parallelism = 16
    private static let roundsMax = 10

    /// Queries the nodes at `addresses` for their inventories, and then every other node that those inventories list.
    init(_ addresses: [String], as identity: ClientIdentity?, timeout: Double) {
        var queried: Set<String> = [""]
        var seen: Set<NodeInventory.Origin> = []
        var waiting = addresses.filter { queried.insert($0).inserted }
        while !waiting.isEmpty {
            let (done, all) = (queried.count - 1 - waiting.count, queried.count - 1)
            let responses = inParallel(
                waiting, atOnce: Self.parallelism,
                progress: { ProgressLine.show("nodes asked: \(done + $0) of \(all)") },
                { address in Self.query(address, identity, timeout: timeout) })
            var known: [String] = []
            for (address, response) in zip(waiting, responses) {
                switch response {
                case .success(let inventory):
                    if seen.insert(inventory.origin).inserted {
                        inventories.append(inventory)
                        responders.append((address, inventory.node.name, inventory.formatVersion))
                    }
                    for node in inventory.nodes where queried.insert(node.rpcAddress).inserted {
                        known.append(node.rpcAddress)
                    }
                case .failure(let error):
                    failures.append((address, error.message))
                    if error.kind == .answered(.unauthenticated) {
                        hasAuthenticationFailures = true
                    }
                }
            }
            waiting = known
        }
        ProgressLine.clear()
        inventories.sort { ($0.cluster, $0.node.id) < ($1.cluster, $1.node.id) }
        fingerprint = contentHash
    }

    private static func query(
        _ address: String, _ identity: ClientIdentity?, timeout: Double
    ) -> Result<NodeInventory, ClientError> {
        do throws(ClientError) {
            return .success(
                try NodeConnection.inventory(
                    address: address, identity: identity, deadline: Deadline(seconds: timeout)))
        } catch {
            return .failure(error)
        }
    }

    /// Queries the nodes repeatedly until two rounds agree, since groups may still be applying commands from
    /// controllers that have since been lost. After `roundsMax` repeats it returns the last round.
    static func settled(
        _ addresses: [String], as identity: ClientIdentity?, timeout: Double
    ) -> NodeCensus {
        var census = NodeCensus(addresses, as: identity, timeout: timeout)
        for _ in 0..<roundsMax {
            usleep(500_000)
            let before = census.fingerprint
            // The old inventories are freed first, since each is as large as the cluster map.
            census.inventories = []
            census = NodeCensus(addresses, as: identity, timeout: timeout)
            if census.fingerprint == before { break }
        }
        return census
    }

    /// A hash of the inventories without their applied indexes, which always grow.
    private var contentHash: Int {
        var hasher = Hasher()
        for var inventory in inventories {
            for index in inventory.replicas.indices { inventory.replicas[index].applied = .none }
            hasher.combine(inventory)
        }
        return hasher.finalize()
    }

    var json: JSONValue {
        .array(
            inventories.map { inventory in
                [
                    "name": .string(inventory.node.name),
                    "address": .string(inventory.node.rpcAddress),
                    "replicas": .count(inventory.replicas.count), "error": .null,
                ]
            }
                + failures.map {
                    ["address": .string($0.address), "error": .string($0.reason), "name": .null]
                })
    }
}

extension NodeInventory {
    fileprivate struct Origin: Hashable {
        var cluster: UInt64
        var node: NodeID
    }

    fileprivate var origin: Origin { Origin(cluster: cluster, node: node.id) }
}
