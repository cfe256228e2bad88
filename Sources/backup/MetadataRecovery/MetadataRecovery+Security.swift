// Recovers the security state after a restore. Daemons accept none older than their current one.

import ControllerCore
import KVBase
import SecurityCore
import ShardCore

extension RecoveredMetadata {
    /// Lowers the authentication mode from `require` to `accept`. Call it if the controller has no CA root secret: it
    /// could not authenticate itself, so no operator could connect to change the mode.
    public mutating func takePlainText() {
        guard var state = security, state.mode == .require,
            let index = records.firstIndex(where: { $0.key == StoreKey.security })
        else { return }
        state.mode = .accept
        var writer = ByteWriter()
        state.encode(into: &writer)
        records[index].value = writer.take()
        security = state
    }
}

extension MetadataRecovery {
    /// The amount that is added to the version number of the recovered security state, because daemons reject a state
    /// with a lower version than their own.
    static let securityJump: UInt64 = 1_000_000

    /// Stands in for a password that is lost. It is not a valid verifier, so no password matches it.
    static let lostPassword: Bytes = [0]

    /// Adopts the users and revocations that most nodes report, if they are newer than those in the saved metadata.
    /// Passwords come from the saved metadata, because nodes do not know them.
    mutating func findSecurity() {
        if !base.apiTokens.isEmpty {
            observe(
                "changed",
                "API tokens are not restored, because they may have been revoked since; create them again "
                    + "(kvctl api-token create): "
                    + base.apiTokens.map(\.name).joined(separator: ", "))
        }
        let older = base.security.state
        var found = older
        if let reported = reportedSecurity(), reported.number > older.number {
            found = reported
            for index in found.users.indices {
                found.users[index].passwords =
                    older.user(named: found.users[index].name)?.passwords ?? []
            }
            let withoutPassword = found.users.filter(\.passwords.isEmpty).map(\.name)
            // Nodes do not know whether a user had a password. Without one, `default` would admit everybody, whereas
            // other users cannot log in with any.
            for index in found.users.indices
            where found.users[index].name == User.defaultName
                && found.users[index].passwords.isEmpty
            {
                found.users[index].passwords = [Self.lostPassword]
            }
            let operators = found.users.filter { $0.role != nil && $0.isEnabled }.map(\.name)
            observe(
                "changed",
                "users and revocations were recovered from the nodes, passwords from the saved "
                    + "metadata"
                    + (withoutPassword.isEmpty
                        ? ""
                        : "; reset these passwords (kvctl user password): "
                            + withoutPassword.joined(separator: ", "))
                    + (operators.isEmpty ? "" : "; operators: " + operators.joined(separator: ", "))
            )
        }
        guard found.number > 0 else { return }
        found.number += Self.securityJump
        security = found
        for revocation in found.revocations {
            guard var holder = base.security.certificate(of: revocation.identity),
                holder.revokedThrough < revocation.through
            else { continue }
            holder.revokedThrough = revocation.through
            revoked.append(holder)
        }
    }

    /// Returns the security state that the most nodes report, since a single node cannot be trusted. A tie goes to the
    /// higher version. Returns nil if no node reports a valid one.
    private func reportedSecurity() -> SecurityState? {
        // For look-up only.
        var counts: [Bytes: Int] = [:]
        for inventory in inventories { counts[inventory.security, default: 0] += 1 }
        var best: (count: Int, state: SecurityState)?
        for inventory in inventories {
            guard let count = counts.removeValue(forKey: inventory.security),
                let state = try? Security.state(in: inventory.security), state.number < .max / 2,
                (count, state.number) > (best?.count ?? 0, best?.state.number ?? 0)
            else { continue }
            best = (count, state)
        }
        return best?.state
    }
}
