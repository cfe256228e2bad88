// `node scrub`: verifies the checksums on a node's disks.

import Glibc
import OperatorClient
import Quantities
import WireProtocol

/// Starts and follows the scrub of one node.
enum NodeScrubCommand {
    static let command = Command(
        path: ["node", "scrub"],
        summary: "verify the checksums of all data on a node's disks",
        details: """
            Nodes also scrub periodically (scrub.period). Shows progress until the scrub ends,
            unless --no-wait is given. Exits 1 if it finds corruption: the disk is then marked
            as failed and its replicas are replaced, so scrub one node at a time.
            """,
        positionals: [Positional(name: "NODE", kind: .node)],
        flags: [
            .toggle("no-wait", "return once the scrub has started"),
            .toggle("status", "show the progress or result of the latest scrub"),
        ],
        examples: [
            "node scrub node-2 --dir /tmp/rk", "node scrub node-2 --status --dir /tmp/rk -o json",
        ],
        run: scrubNode)

    private static func scrubNode(_ invocation: Invocation) throws(Failure) -> ExitCode {
        let name = invocation.positionals[0]
        if invocation.has("no-wait"), invocation.has("status") {
            throw invocation.usage("--status and --no-wait are mutually exclusive")
        }
        let cluster = try Cluster(invocation)
        let nodes = try cluster.call(API.ListNodes()).nodes
        guard let node = nodes.first(where: { $0.name == name || String($0.id) == name })
        else { throw Failure(.refused, "there is no node \(name); see: kvctl node list") }
        let address = node.rpc
        func query(starts: Bool) throws(Failure) -> [ScrubStatus] {
            try failing(
                NodeConnection.scrub(
                    address: address, starts: starts, identity: cluster.controllers.identity,
                    deadline: cluster.deadline))
        }
        var disks = try query(starts: !invocation.has("status"))
        while !invocation.has("status"), !invocation.has("no-wait"),
            disks.contains(where: { $0.state == .running })
        {
            ProgressLine.show(ScrubReport.progress(name, disks))
            usleep(200_000)
            disks = try query(starts: false)
        }
        ProgressLine.clear()
        invocation.output.print(ScrubReport.json(name, disks)) { palette in
            ScrubReport.lines(disks, palette)
        }
        let hasPassed = disks.allSatisfy { $0.state != .damaged && $0.state != .incomplete }
        return hasPassed ? .ok : .failure
    }
}

/// Formats the scrub status of a node's disks as text and as JSON.
enum ScrubReport {
    /// Returns a progress line such as `node-2: scrub 37 %  1.2 GiB of 3.3 GiB`.
    static func progress(_ node: String, _ disks: [ScrubStatus]) -> String {
        let (done, total) = sums(disks)
        let percent = total == 0 ? 100 : done * 100 / total
        return "\(node): scrub \(percent) %  \(Quantity.bytes(done)) of \(Quantity.bytes(total))"
    }

    static func lines(_ disks: [ScrubStatus], _ palette: Palette) -> [String] {
        let columns: [TextTable.Column] = [
            "DISK", "SCRUB", .number("READ"), "LAST PASSED", "FINDING",
        ]
        return palette.table(disks, columns) { disk in
            [
                disk.path, word(disk.state, palette), Quantity.bytes(Int(disk.doneBytes)),
                disk.lastSuccess == 0
                    ? "never" : OperationReport.time(Int(disk.lastSuccess) * 1_000),
                disk.finding.isEmpty ? "-" : palette.bad(disk.finding),
            ]
        }
    }

    static func json(_ node: String, _ disks: [ScrubStatus]) -> JSONValue {
        [
            "node": .string(node),
            "disks": .array(
                disks.map { disk in
                    [
                        "path": .string(disk.path), "state": .string("\(disk.state)"),
                        "bytesDone": .count(disk.doneBytes),
                        "bytesTotal": .count(disk.totalBytes),
                        "lastSuccess": .integer(Int64(disk.lastSuccess) * 1_000),
                        "finding": .string(disk.finding),
                    ]
                }),
        ]
    }

    private static func sums(_ disks: [ScrubStatus]) -> (done: Int, total: Int) {
        disks.reduce((0, 0)) { ($0.0 + Int($1.doneBytes), $0.1 + Int($1.totalBytes)) }
    }

    private static func word(_ state: ScrubStatus.State, _ palette: Palette) -> String {
        switch state {
        case .passed: palette.good("passed")
        case .damaged: palette.bad("damaged")
        case .incomplete: palette.warning("incomplete")
        case .idle, .running: "\(state)"
        }
    }
}
