/// Declares `backup restore`, which restores a lost cluster's tables, users and settings into a running one.
enum ClusterRestoreCommand {
    static let command = Command(
        path: ["backup", "restore"],
        summary: "restore a lost cluster into a running one without tables",
        details: """
            Restores tables, Redis keys, users, revocations, quotas and settings. The backup is only read.
            The controllers and all nodes read it, with the credentials and key of this command.
            Nothing changes unless all checks pass. An interrupted restore continues when repeated.
            """,
        flags: BackupSource.flags + ClusterRestore.flags + [
            .option("at", "TIME", "a point in time or an age; default: the latest recovery point"),
            .toggle(
                "incomplete", "restore what is possible, and exit with 5 if anything is missing"),
            .toggle(
                "reapply-metadata", "in a repeated restore, reset users, quotas and settings again"),
            .toggle("dry-run", "run all checks, and change nothing"),
        ],
        examples: [
            "backup restore --from /mnt/backup --key backup.key --dry-run",
            "backup restore --from s3://backups/prod --credentials read-only.ini",
        ],
        run: { (invocation) throws(Failure) in
            try invocation.require(
                invocation.has("from") || invocation.has("data-from"),
                "--from is missing: the lost cluster's backup.destination")
            do throws(Failure) {
                return try ClusterRestore(invocation).run()
            } catch {
                // Exit code 5 means that the rest was restored.
                throw error.code == .unhealthy ? Failure(.failure, error.message) : error
            }
        })
}
