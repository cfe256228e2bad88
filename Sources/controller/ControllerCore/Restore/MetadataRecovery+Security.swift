// The cluster's security after a restore: daemons go by what they were told last, and by nothing older.

import KVBase
import SecurityCore
import ShardCore

extension RecoveredMetadata {
    /// For a controller that has no seal: it could prove nothing, and so nobody could speak with it to have that changed.
    public mutating func takePlainText() {
        guard var state = security, state.mode == .require,
            let place = records.firstIndex(where: { $0.key == StoreKey.security })
        else { return }
        state.mode = .accept
        var writer = ByteWriter()
        state.encode(into: &writer)
        records[place].value = writer.take()
        security = state
    }
}

extension MetadataRecovery {
    /// Added to the number of the newest state that is known: daemons take no lower one.
    static let securityJump: UInt64 = 1_000_000

    /// Takes what most nodes say where that is newer than the older state. Nodes know no passwords: those are the older ones.
    mutating func findSecurity() {
        if !base.apiTokens.isEmpty {
            note(
                "changed",
                "API tokens are not restored, because they may have been revoked since; create them again "
                    + "(kvctl api-token create): "
                    + base.apiTokens.map(\.name).joined(separator: ", "))
        }
        let older = base.security.state
        var found = older
        if let told = toldSecurity(), told.number > older.number {
            found = told
            for index in found.users.indices {
                found.users[index].passwords =
                    older.user(named: found.users[index].name)?.passwords ?? []
            }
            let withoutPassword = found.users.filter(\.passwords.isEmpty).map(\.name)
            let operators = found.users.filter { $0.role != nil && $0.isEnabled }.map(\.name)
            note(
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

    /// What more nodes say than anything else: a single one may say what it likes.
    private func toldSecurity() -> SecurityState? {
        // For look-up only.
        var counts: [Bytes: Int] = [:]
        for holding in holdings { counts[holding.security, default: 0] += 1 }
        var best: (count: Int, state: SecurityState)?
        for holding in holdings {
            guard let count = counts.removeValue(forKey: holding.security),
                let state = try? Security.state(in: holding.security), state.number < .max / 2,
                (count, state.number) > (best?.count ?? 0, best?.state.number ?? 0)
            else { continue }
            best = (count, state)
        }
        return best?.state
    }
}
