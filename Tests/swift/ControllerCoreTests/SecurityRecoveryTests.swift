// The cluster's security after all controllers were lost: from an older state and from what nodes were told since.

import Cryptography
import KVBase
import SecurityCore
import ShardCore
import TestKit
import Testing

@testable import ControllerCore
@testable import ControllerKit
@testable import MetadataRecovery

@Suite struct SecurityRecoveryTests {
    private static let node = Identity(.node, "node-1")
    private static let request = MetadataRecovery.Request(
        caller: "alice@host", verb: "restore", arguments: "{}", version: "0.2.0",
        hash: SHA256.digest)

    /// A node with a certificate, a token that nobody used, and two admins.
    private static func older() throws -> SecurityBench {
        let bench = try SecurityBench()
        _ = try bench.token(7)
        try bench.certify(node, "a", .membership, isPresent: true)
        for (name, verifier) in [("anna", 1), ("bert", 2)] as [(String, UInt8)] {
            let change = UserChange(isNew: true, role: .some(.admin), password: .only([verifier]))
            try bench.ask(.change(user: name, change))
        }
        return bench
    }

    /// `told`: what each node goes by. They hear no passwords.
    private static func recover(
        _ older: [MetadataRecord], told: [SecurityState?]
    ) throws -> (recovered: RecoveredMetadata, security: Security) {
        let inventories = told.enumerated().map { index, state in
            let name = "node-\(index + 1)"
            let node = Node(
                id: NodeID(UInt32(index + 1)), name: name, rpcAddress: "\(name):1",
                adminAddress: "\(name):2", zone: "", isSpare: false, diskCount: 1)
            var inventory = NodeInventory(
                cluster: 0xC1, node: node, controllerTerm: Term(1), isControlled: false,
                mapRevision: .none, nodes: [], tables: [], groups: [])
            inventory.formatVersion = FormatVersion.highest.rawValue
            if var state {
                for user in state.users.indices { state.users[user].passwords = [] }
                var writer = ByteWriter()
                state.encode(into: &writer)
                inventory.security = writer.take()
            }
            return inventory
        }
        let recovered = try MetadataRecovery.recover(
            older: older, revision: Revision(100), inventories: inventories,
            clock: SecurityBench.clock,
            origin: "a test", request: request)
        #expect(!recovered.findings.contains { $0.kind == "refused" }, "\(recovered.findings)")
        let durable = try DurableState(
            MetadataSnapshot(revision: .none, records: recovered.records))
        #expect(durable.security.state == recovered.security ?? SecurityState())
        return (recovered, durable.security)
    }

    /// Every daemon takes the restored state, for its number is above all that it can have heard.
    @Test func whatTheBackupHasComesBackWhole() throws {
        let older = try Self.older()
        let (recovered, security) = try Self.recover(
            older.bench.store.snapshot.records, told: [older.state, older.state, nil])
        var expected = older.state
        expected.number += MetadataRecovery.securityJump
        #expect(security.state == expected)
        #expect(security.tokens == older.security.tokens && security.tokens.count == 1)
        #expect(security.certificate(of: Self.node)?.key == SecurityBench.key("a"))
        #expect(!recovered.findings.contains { $0.text.contains("users and revocations") })
    }

    @Test func whoWasRevokedSinceStaysOut() throws {
        let older = try Self.older()
        let records = older.bench.store.snapshot.records
        try older.ask(.revoke(Self.node))
        try older.ask(.removeUser("anna"))
        try older.ask(
            .change(
                user: "carl", UserChange(isNew: true, role: .some(.operator), password: .only([3])))
        )
        // One node says what it likes.
        var forged = SecurityState(number: 1_000, mode: .open)
        forged.users = [User(name: "mallory", role: .admin)]
        let (recovered, security) = try Self.recover(
            records, told: [older.state, forged, older.state])
        #expect(security.state.number == older.state.number + MetadataRecovery.securityJump)
        #expect(security.state.mode == .accept)
        #expect(security.state.isRevoked(Self.node, issuedAt: SecurityBench.clock))
        // Its key gets no new certificate either.
        #expect(security.certificate(of: Self.node)?.isRevoked == true)
        #expect(security.state.users.map(\.name) == ["bert", "carl"])
        #expect(security.state.users.map(\.passwords) == [[[2]], []])
        let said = recovered.findings.filter { $0.text.contains("users and revocations") }
        #expect(said.map(\.kind) == ["changed"])
        #expect(Golden.mismatch(said.first?.text, "missing password") == nil)
    }

    /// Without a password, the user `default` would admit anonymous clients.
    @Test(arguments: [false, true])
    func aDefaultUserWhosePasswordIsLostIsLocked(hasBackup: Bool) throws {
        let older = try Self.older()
        try older.ask(.change(user: "default", UserChange(isNew: true)))
        let records = hasBackup ? older.bench.store.snapshot.records : []
        try older.ask(.change(user: "default", UserChange(password: .only([3]))))
        let (_, security) = try Self.recover(records, told: [older.state, older.state])
        #expect(security.state.user(named: "default")?.passwords == [MetadataRecovery.lostPassword])
    }

    /// Nobody could speak with a controller that proves nothing.
    @Test func withoutASealProofIsNotRequired() throws {
        let older = try Self.older()
        var closed = older.state
        (closed.number, closed.mode) = (1_000, .require)
        var (recovered, security) = try Self.recover(
            older.bench.store.snapshot.records, told: [closed, closed])
        #expect(security.state.mode == .require)
        recovered.takePlainText()
        let durable = try DurableState(
            MetadataSnapshot(revision: .none, records: recovered.records))
        security = durable.security
        #expect(security.state.mode == .accept && security.state == recovered.security)
        #expect(security.state.authorities == closed.authorities)
    }

    @Test func nodesAloneKnowAllButPasswords() throws {
        let older = try Self.older()
        let (_, security) = try Self.recover([], told: [older.state, older.state])
        #expect(security.state.authorities == older.state.authorities)
        #expect(security.state.users.map(\.name) == ["anna", "bert"])
        #expect(security.state.users.allSatisfy { $0.passwords.isEmpty })
        // A daemon shows its certificate, and is known again.
        #expect(security.certificate(of: Self.node) == nil)
        let (recovered, open) = try Self.recover([], told: [nil, nil])
        #expect(recovered.security == nil && open.state == SecurityState())
    }
}
