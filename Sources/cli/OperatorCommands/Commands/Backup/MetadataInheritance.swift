// Gives a new cluster the revocations, settings, quotas and users of a lost one.

import AdminAPI
import BackupCore
import KVBase
import MetadataRecovery
import OperatorClient
import SecurityCore
import ShardCore

enum MetadataInheritance {
    /// Applies a lost cluster's revocations, settings, quotas and users. It is safe to repeat.
    static func apply(_ metadata: InheritedMetadata, to cluster: Cluster) throws(Failure) {
        // Before the users, so that a revoked certificate never has permissions.
        if !metadata.revocations.isEmpty {
            try cluster.call(API.RestoreRevocations(metadata.revocations))
        }
        // A setting can depend on a later one, so refused ones are tried again.
        let settings = metadata.settings.map { API.SetSetting(name: $0.name, value: $0.value) }
        for setting in settings.filter({ (try? cluster.call($0)) == nil }) {
            try cluster.call(setting)
        }
        for quota in metadata.quotas {
            func limit(_ resource: QuotaResource) -> String {
                quota.limits[resource] == 0 ? "none" : "\(quota.limits[resource])"
            }
            try cluster.call(
                API.SetQuota(
                    kind: quota.subject.kind.name, name: quota.subject.name,
                    requests: limit(.requests), bytes: limit(.bytes)))
        }
        guard !metadata.users.isEmpty else { return }
        let present = try cluster.call(API.ListUsers()).users.map(\.name)
        for user in metadata.users {
            let rules = user.rules.map {
                [String(decoding: $0.pattern.bytes, as: UTF8.self), $0.rights]
            }
            let secrets = user.passwords.map { HexText.encode($0) }
            try cluster.call(
                API.ChangeUser(
                    name: user.name, isNew: !present.contains(user.name), enabled: user.isEnabled,
                    role: user.role?.name ?? "none", rules: rules,
                    password: secrets.isEmpty ? "none" : "only", secret: secrets.first))
            for secret in secrets.dropFirst() {
                try cluster.call(
                    API.ChangeUser(name: user.name, password: "beside", secret: secret))
            }
        }
    }
}

extension InheritedMetadata {
    /// Returns the table list, valid as of `time`, which is the backup's time in Unix milliseconds.
    func tables(asOf time: UInt64) -> MetadataTables {
        MetadataTables(
            tables, nextID: nextTable, asOf: Sequencer(endOf: time * 1_000_000 + 999_999))
    }
}
