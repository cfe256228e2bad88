// `metadata show|migrate`: where a cluster's metadata is kept, and moving it while the cluster runs.

import Glibc
import OperatorClient

extension Command {
    static let metadataCommands: [Command] = [
        Command(
            path: ["metadata", "show"], summary: "show the metadata backend of each controller",
            details: """
                Queries every listed controller, and reports settings that still name the previous backend.
                Exits 5 if no controller is active.
                """,
            examples: ["metadata show --dir /tmp/rk"],
            run: { (invocation) throws(Failure) in try showHomes(invocation) }),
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
                    "etcd-endpoints", "URL,...", "with --to etcd: http://HOST:PORT of its members"),
                .option("etcd-prefix", "PREFIX", "with --to etcd; default: rangekeeper/"),
                .toggle("dry-run", "run the checks and show what would be migrated"),
            ],
            examples: [
                "metadata migrate --to etcd --etcd-endpoints http://10.0.0.21:2379 --dry-run",
                "metadata migrate --to etcd --etcd-endpoints http://10.0.0.21:2379 --etcd-prefix prod/",
                "metadata migrate --to embedded --dir /tmp/rk",
            ], run: { (invocation) throws(Failure) in try migrate(invocation) }),
    ]

    private static func showHomes(_ invocation: Invocation) throws(Failure) -> ExitCode {
        let cluster = try Cluster(invocation)
        let answers = cluster.controllers.askEach(
            "metadata.home", seconds: min(2, try invocation.requestTimeout()))
        if invocation.wantsJSON {
            let document: JSONValue = ["controllers": .array(answers)]
            Terminal.data(document.encoded(pretty: true))
        } else {
            let palette = Palette(invocation)
            var table = TextTable([
                .text("CONTROLLER"), .text("KEEPS IT IN"), .text("SETTINGS SAY"), .text("ACTING"),
                .number("REVISION"),
            ])
            for answer in answers where answer["error"].string == nil {
                table.add([
                    answer["name"].text, answer["form"].text, answer["configured"].text,
                    answer["acting"].text, answer["revision"].text,
                ])
            }
            for line in table.lines(palette) { Terminal.data(line) }
            for answer in answers {
                if let error = answer["error"].string {
                    Terminal.data("\(answer["rpc"].text): \(error)")
                }
                if let obstacle = answer["obstacle"].string {
                    Terminal.data(
                        "\(palette.warning(answer["name"].text)): not active: \(obstacle)")
                }
                if let staleness = answer["staleness"].string {
                    Terminal.data("\(palette.warning(answer["name"].text)): \(staleness)")
                }
            }
        }
        return answers.contains { $0["acting"].bool == true } ? .ok : .unhealthy
    }

    private static func migrate(_ invocation: Invocation) throws(Failure) -> ExitCode {
        guard let to = invocation.string("to") else {
            throw invocation.usage("--to is etcd or embedded")
        }
        let endpoints = (invocation.string("etcd-endpoints") ?? "").split(separator: ",").map(
            String.init)
        guard
            to == "etcd" ? !endpoints.isEmpty : endpoints.isEmpty && !invocation.has("etcd-prefix")
        else {
            throw invocation.usage("--etcd-endpoints is needed with --to etcd, and only there")
        }
        let cluster = try Cluster(invocation)
        var addresses = cluster.controllers.addresses
        for controller in try cluster.call("status")["controllers"].elements {
            if let rpc = controller["rpc"].string, !addresses.contains(rpc) {
                addresses.append(rpc)
            }
        }
        var arguments: [String: JSONValue] = [
            "to": .string(to), "dryRun": .bool(invocation.has("dry-run")),
        ]
        if to == "etcd" {
            arguments["endpoints"] = .array(endpoints.map { .string($0) })
            arguments["prefix"] = .string(invocation.string("etcd-prefix") ?? "rangekeeper/")
        }
        // Every controller has its time to try the new store.
        let deadline = Deadline(seconds: max(30, try invocation.requestTimeout()))
        let plan = try failing { () throws(ClientError) in
            try cluster.controllers.call(
                "metadata.migrate", .object(arguments), deadline: deadline)
        }
        let absent = plan["absent"].elements.map(\.text)
        if !absent.isEmpty {
            Terminal.say(
                "these controllers are down and will switch when they start: "
                    + absent.joined(separator: ", "))
        }
        if invocation.has("dry-run") {
            if invocation.wantsJSON {
                Terminal.data(plan.encoded(pretty: true))
            } else {
                Terminal.data(
                    "would move \(plan["records"].text) records at revision \(plan["revision"].text) from "
                        + "\(plan["from"].text) to \(to); these controllers can use it and would follow: "
                        + plan["controllers"].elements.map(\.text).joined(separator: ", "))
            }
            return .ok
        }
        let everybody = ControllerClient(
            addresses: addresses, identity: cluster.controllers.identity)
        let home = try wait(for: plan, to, everybody)
        if invocation.wantsJSON {
            Terminal.data(home.encoded(pretty: true))
        } else {
            Terminal.data(
                "moved to \(to) at revision \(home["move"]["revision"].text); \(home["name"].text) is active"
            )
            if let staleness = home["staleness"].string {
                Terminal.data("on every controller: " + staleness)
            }
        }
        return .ok
    }

    /// How long nothing may be heard of a move.
    private static let patienceSeconds = 120.0

    /// Waits until a controller acts on the new store, or on the old one; what the former says of itself.
    private static func wait(
        for plan: JSONValue, _ to: String, _ controllers: ControllerClient
    ) throws(Failure) -> JSONValue {
        let id = plan["id"].text
        var told = ""
        var patience = Deadline(seconds: patienceSeconds)
        while !patience.hasPassed {
            usleep(200_000)
            for home in controllers.askEach("metadata.home", seconds: 2)
            where home["error"].string == nil {
                let migration = home["migration"]
                if home["acting"].bool == true {
                    if home["form"].text == to, home["move"]["id"].string == id { return home }
                    let isSame = migration["id"].string == id
                    let failure = migration["failure"].string
                    guard home["form"].text == to || isSame && failure == nil else {
                        throw Failure(
                            .refused,
                            "nothing was moved: "
                                + (isSame
                                    ? failure ?? ""
                                    : "\(home["name"].text) is now the active controller; retry the migration")
                        )
                    }
                } else if migration["id"].string == id, migration["failure"].string == nil {
                    let line =
                        "\(migration["phase"].text): \(migration["copied"].text) of "
                        + "\(migration["records"].text) records"
                    guard line != told else { continue }
                    told = line
                    Terminal.say(line)
                    patience = Deadline(seconds: patienceSeconds)
                }
            }
        }
        throw Failure(
            .timeout,
            "no active controller, and no migration progress "
                + "for \(Int(patienceSeconds)) s; see: kvctl metadata show")
    }
}
