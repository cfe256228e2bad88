// `metadata show|migrate`: where a cluster's metadata is kept, and moving it while the cluster runs.

import AdminAPI
import Glibc
import OperatorClient

/// Shows and migrates the metadata backend.
enum MetadataCommands {
    static let commands: [Command] = [
        Command(
            path: ["metadata", "show"], summary: "show the metadata backend of each controller",
            details: """
                Queries every listed controller, and reports settings that still name the previous backend.
                Exits 5 if no controller is active.
                """,
            examples: ["metadata show --dir /tmp/rk"],
            run: showBackends),
        Command(
            path: ["metadata", "migrate"],
            summary: "migrate the metadata of a running cluster to or from etcd",
            details: """
                Nodes and routers keep serving, and controllers switch without a restart. Every reachable controller
                must be able to use the new backend, with the certificates and user in its own etcd.* settings.
                If a controller crashes during the migration, exactly one backend stays valid: check kvctl metadata
                show, and retry if it is the old one. Afterwards update each controller's settings; until then it
                uses the new backend and reports the mismatch.
                """,
            flags: [
                .option("to", "STORE", choices: ["etcd", "embedded"], "the new metadata backend"),
                .option(
                    "etcd-endpoints", "URL,...",
                    "with --to etcd: http://HOST:PORT of the etcd members"),
                .option(
                    "etcd-prefix", "PREFIX", "with --to etcd: the key prefix; default: rangekeeper/"
                ),
                .toggle("dry-run", "run the checks and show what would be migrated"),
            ],
            examples: [
                "metadata migrate --to etcd --etcd-endpoints http://10.0.0.21:2379 --dry-run",
                "metadata migrate --to etcd --etcd-endpoints http://10.0.0.21:2379 --etcd-prefix prod/",
                "metadata migrate --to embedded --dir /tmp/rk",
            ], run: migrate),
    ]

    private static func showBackends(_ invocation: Invocation) throws(Failure) -> ExitCode {
        let cluster = try Cluster(invocation)
        let responses = cluster.controllers.queryEach(
            API.ShowMetadataBackend(), seconds: min(2, try invocation.requestTimeout()))
        invocation.output.print(["controllers": .array(responses.map(\.json))]) { palette in
            let columns: [TextTable.Column] = [
                "CONTROLLER", "BACKEND", "CONFIGURED", "ACTIVE", .number("REVISION"),
            ]
            let table = palette.table(responses.compactMap(\.reply), columns) {
                [$0.name, $0.form, $0.configured, $0.acting ? "yes" : "no", "\($0.revision)"]
            }
            return table
                + responses.flatMap { response -> [String] in
                    guard let report = response.reply else {
                        return ["\(response.address): \(response.error)"]
                    }
                    let problems: [String?] = [
                        report.obstacle.map { "not active: \($0)" }, report.staleness,
                    ]
                    return problems.compactMap(\.self).map {
                        "\(palette.warning(report.name)): \($0)"
                    }
                }
        }
        return responses.contains { $0.reply?.acting == true } ? .ok : .unhealthy
    }

    private static func migrate(_ invocation: Invocation) throws(Failure) -> ExitCode {
        guard let to = invocation.string("to") else {
            throw invocation.usage("--to must be etcd or embedded")
        }
        let endpoints = invocation.list("etcd-endpoints")
        guard
            to == "etcd" ? !endpoints.isEmpty : endpoints.isEmpty && !invocation.has("etcd-prefix")
        else {
            throw invocation.usage(
                "--etcd-endpoints is required with --to etcd, and not allowed otherwise")
        }
        let cluster = try Cluster(invocation)
        var addresses = cluster.controllers.addresses
        for controller in try cluster.call(API.Status()).controllers
        where !addresses.contains(controller.rpc) {
            addresses.append(controller.rpc)
        }
        var request = API.MigrateMetadata(to: to)
        if to == "etcd" {
            request.endpoints = endpoints
            request.prefix = invocation.string("etcd-prefix") ?? "rangekeeper/"
        }
        // The active controller waits for every other one to test the new backend.
        let deadline = Deadline(seconds: max(30, try invocation.requestTimeout()))
        let plan = try failing(
            invocation.has("dry-run")
                ? cluster.controllers.plan(request, deadline: deadline)
                : cluster.controllers.call(request, deadline: deadline))
        if !plan.absent.isEmpty {
            Terminal.say(
                "these controllers are down and will switch when they start: "
                    + plan.absent.joined(separator: ", "))
        }
        if invocation.has("dry-run") {
            return invocation.output.print(
                plan.json,
                line:
                    "would move \(plan.records) records at revision \(plan.revision) from "
                    + "\(plan.from) to \(to); these controllers can use it and would follow: "
                    + plan.controllers.joined(separator: ", "))
        }
        let allControllers = ControllerClient(
            addresses: addresses, identity: cluster.controllers.identity)
        let backend = try wait(for: plan.id, to, allControllers)
        return invocation.output.print(backend) { backend, _ in
            ["moved to \(to) at revision \(backend.move?.revision ?? 0); \(backend.name) is active"]
                + (backend.staleness.map { ["on every controller: " + $0] } ?? [])
        }
    }

    /// The number of seconds without reported progress after which kvctl stops waiting for a migration.
    private static let stallSecondsMax = 120.0

    /// Waits until the migration `id` is complete and a controller is active on the backend `to`, and returns that
    /// controller's backend status. Throws if the migration fails or stalls.
    private static func wait(
        for id: String, _ to: String, _ controllers: ControllerClient
    ) throws(Failure) -> APIReply<MetadataBackendView> {
        var lastLine = ""
        var progressDeadline = Deadline(seconds: stallSecondsMax)
        while !progressDeadline.hasPassed {
            usleep(200_000)
            for backend in controllers.queryEach(API.ShowMetadataBackend(), seconds: 2).compactMap(
                \.reply)
            {
                let migration = backend.migration
                if backend.acting {
                    if backend.form == to, backend.move?.id == id { return backend }
                    let isSame = migration?.id == id
                    let failure = migration?.failure
                    guard backend.form == to || isSame && failure == nil else {
                        throw Failure(
                            .refused,
                            "nothing was moved: "
                                + (isSame
                                    ? failure ?? ""
                                    : "\(backend.name) is now the active controller; retry the migration")
                        )
                    }
                } else if let migration, migration.id == id, migration.failure == nil {
                    let line =
                        "\(migration.phase): \(migration.copied) of "
                        + "\(migration.records) records"
                    guard line != lastLine else { continue }
                    lastLine = line
                    Terminal.say(line)
                    progressDeadline = Deadline(seconds: stallSecondsMax)
                }
            }
        }
        throw Failure(
            .timeout,
            "no active controller, and no migration progress "
                + "for \(Int(stallSecondsMax)) s; see: kvctl metadata show")
    }
}
