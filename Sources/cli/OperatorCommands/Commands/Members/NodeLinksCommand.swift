import Quantities

/// Shows the measured network links between nodes.
enum NodeLinksCommand {
    static let command = Command(
        path: ["node", "links"],
        summary: "show round-trip times, packet loss and interruptions between nodes",
        details: """
            Prints a matrix with a row per sender, or all links from and to NODE. Loss covers
            about 30 seconds, and interruptions 5 minutes.
            """,
        positionals: [Positional(name: "NODE", isRequired: false, kind: .node)],
        examples: ["node links --dir /tmp/rk", "node links node-2 --dir /tmp/rk -o json"],
        run: showLinks)

    private static func showLinks(_ invocation: Invocation) throws(Failure) -> ExitCode {
        let node = invocation.argument(0)
        return try invocation.output.show(API.ListLinks(node: node), from: Cluster(invocation)) {
            view, palette in
            LinkTables(view: view, palette: palette).lines(asMatrix: node == nil)
        }
    }
}

struct LinkTables {
    let view: LinksView
    let palette: Palette

    func lines(asMatrix: Bool) -> [String] {
        guard !view.links.isEmpty else {
            return ["no links are measured: that needs two running nodes"]
        }
        var lines = (asMatrix ? matrix() : list()).lines(palette)
        if view.omittedNodes > 0 {
            lines.append(
                "\(Quantity.of(view.omittedNodes, "more node")); for all links of one: kvctl node links NODE"
            )
        }
        if !view.faultyNodes.isEmpty {
            lines.append(
                "the bad links lead to: "
                    + TextTable.plain(view.faultyNodes.joined(separator: ", ")))
        }
        return lines
    }

    private func matrix() -> TextTable {
        var table = TextTable(["FROM \\ TO"] + view.nodes.map { .text(TextTable.plain($0)) })
        for from in view.nodes {
            let row = view.links.filter { $0.from == from }
            table.add([from] + view.nodes.map { to in row.first { $0.to == to }.map(cell) ?? "-" })
        }
        return table
    }

    private func list() -> TextTable {
        var table = TextTable([
            "FROM", "TO", "STATE", .number("ROUND TRIP"), .number("LOSS"),
            .number("INTERRUPTIONS"),
        ])
        for link in view.links {
            table.add([
                link.from, link.to, colored(link.state, link), roundTrip(link) ?? "-", loss(link),
                "\(link.interruptions)",
            ])
        }
        return table
    }

    private func cell(_ link: LinkView) -> String {
        var parts = [roundTrip(link) ?? "down"]
        if link.lossPermille > 0 { parts.append("\(loss(link)) lost") }
        if link.interruptions > 0 { parts.append(Quantity.of(link.interruptions, "interruption")) }
        return colored(parts.joined(separator: ", "), link)
    }

    private func colored(_ text: String, _ link: LinkView) -> String {
        link.state == "up" ? text : link.state == "down" ? palette.bad(text) : palette.warning(text)
    }

    private func roundTrip(_ link: LinkView) -> String? {
        link.roundTripMicros.map { Quantity.fine(Double($0) / 1_000) + " ms" }
    }

    private func loss(_ link: LinkView) -> String {
        Quantity.decimal(Double(link.lossPermille) / 10) + " %"
    }
}
