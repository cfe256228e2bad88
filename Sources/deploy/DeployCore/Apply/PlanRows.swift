// Condenses a plan for display: hosts that do the same share their rows.

extension ApplyPlan {
    public struct Row: Equatable, Sendable {
        /// The hosts that the row applies to, or none for a step of the whole cluster.
        public var hosts: [String]
        public var text: String
        public var details: [String]
    }

    /// The plan as rows of a table. In a row that several hosts share, `node-HOST` stands for the default name of each
    /// host's node.
    public var rows: [Row] {
        var rows: [(row: Row, shared: String)] = []
        var (stage, start) = (ApplyStep.Stage.record, 0)
        for step in steps {
            guard let description = step.description else { continue }
            if step.stage != stage || description.host == nil {
                (stage, start) = (step.stage, rows.count)
            }
            guard !["validate", "wait"].contains(description.action) || !changesAnything else {
                continue
            }
            let hosts = description.host.map { [$0] } ?? []
            let shared = hosts.reduce(description.text) {
                $0.replacing(DaemonRole.node.defaultName(onHost: $1), with: "node-HOST")
            }
            if let index = rows[start...].firstIndex(where: {
                $0.shared == shared && $0.row.details == description.details
            }) {
                rows[index].row.hosts += hosts
                rows[index].row.text = shared
            } else {
                rows.append(
                    (
                        Row(hosts: hosts, text: description.text, details: description.details),
                        shared
                    ))
            }
        }
        return rows.map(\.row)
    }
}
