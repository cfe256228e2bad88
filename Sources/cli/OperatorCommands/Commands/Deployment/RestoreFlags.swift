// The flags of `cluster apply --restore-from`.

import DeployCore
import Deployment
import KVBase
import ObjectStore
import SecurityFiles

enum RestoreFlags {
    static let all: [Flag] =
        [
            .option(
                "restore-from", "SOURCE",
                "create the cluster from the backup at this s3:// URL or directory of the hosts"),
            .option("root-secret", "FILE", "restore: the lost cluster's CA root secret"),
            .toggle("new-root-secret", "restore: create another CA, which clients must be given"),
            .option("credentials", "FILE", "restore: S3 credentials; default: those of the file"),
            .option("key", "FILE", "restore: the backup's key; default: that of the file"),
            .option("cluster", "ID", "restore: the lost cluster's ID, if SOURCE holds several"),
        ] + forwarded

    /// The flags that `cluster apply` passes on to `kvctl backup restore`.
    private static let forwarded: [Flag] = [
        .option("at", "TIME", "restore: a point in time or an age; default: the latest"),
        .option(
            "replicas", "N", choices: ["1", "3", "5"], "restore: give tables at most N replicas"),
        .toggle("incomplete", "restore: exit with 5 if parts are missing, instead of refusing"),
        .toggle("skip-gaps", "restore: add the writes after a gap; implies --incomplete"),
    ]
    private static let secretBytesMax = 64 << 10

    /// Validates the flags, and reads the files that they name. Returns nil without `--restore-from`.
    static func inputs(_ invocation: Invocation, _ topology: Topology) throws(Failure)
        -> RestoreInputs?
    {
        guard let source = invocation.string("restore-from") else {
            try invocation.reject(all.map(\.name), "requires --restore-from")
            return nil
        }
        try validate(source: source, invocation)
        var inputs = RestoreInputs(source: BackupLocation(source))
        inputs.rootSecret = try rootSecret(invocation, topology)
        inputs.credentials = try read("credentials", invocation)
        inputs.key = try read("key", invocation)
        inputs.cluster = invocation.string("cluster")
        inputs.acceptsLoss = invocation.has("incomplete") || invocation.has("skip-gaps")
        if invocation.has("at") { _ = try invocation.dataRecoveryPoint() }
        for flag in forwarded {
            guard let value = invocation.string(flag.name) else { continue }
            inputs.flags.append("--\(flag.name)" + (flag.value == nil ? "" : "=\(value)"))
        }
        return inputs
    }

    /// Returns the restore request for the planner of `cluster apply`. It includes a folder name for the new cluster's
    /// own backups. That name contains the current time, so it differs from the folders of earlier restores.
    static func request(_ inputs: RestoreInputs) -> SiteRestore.Request {
        let time = Clock.text(Clock.now).filter { $0 != "-" && $0 != ":" }
        return SiteRestore.Request(
            source: inputs.source, folder: BackupLocation.restoredPrefix + time,
            hasRootSecret: inputs.rootSecret != nil)
    }

    private static func validate(source: String, _ invocation: Invocation) throws(Failure) {
        guard source.hasPrefix("s3://") else {
            return try invocation.require(
                source.hasPrefix("/") && !source.split(separator: "/").contains(".."),
                "--restore-from takes s3://BUCKET/PREFIX, or the absolute path at which the hosts mount the backup"
            )
        }
        do throws(DatabaseError) {
            _ = try ObjectStoreLocation.settings(source)
        } catch {
            throw invocation.usage("--restore-from: \(error.message)")
        }
    }

    private static func rootSecret(_ invocation: Invocation, _ topology: Topology) throws(Failure)
        -> Bytes?
    {
        guard topology.hasOwnCA else {
            try invocation.reject(
                ["root-secret", "new-root-secret"],
                "does not apply: the cluster has no CA of its own")
            return nil
        }
        try invocation.require(
            invocation.has("root-secret") != invocation.has("new-root-secret"),
            "--restore-from needs either --root-secret FILE, so that clients keep trusting the "
                + "cluster, or --new-root-secret")
        guard let text = try read("root-secret", invocation) else { return nil }
        guard let secret = RootSecretText.decode(text) else {
            throw invocation.usage(
                "--root-secret: the file is not a CA root secret, which has 64 hexadecimal digits")
        }
        return RootSecretText.encode(secret)
    }

    private static func read(_ flag: String, _ invocation: Invocation) throws(Failure) -> Bytes? {
        guard let path = invocation.string(flag) else { return nil }
        return try Terminal.read(
            path, bytesMax: secretBytesMax,
            tooLong: invocation.usage("--\(flag): \(path) is too large for a secret"))
    }
}
