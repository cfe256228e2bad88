// The subjects of findings and alerts, as the event log stores them.

import ControllerCore
import HealthCore

extension EventLinks.Link {
    init(_ subject: Subject) { self.init(subject.kind.rawValue, subject.name) }
}

extension EventLinks {
    public init(_ finding: Finding) {
        let primary = finding.identity.subjects
        self.init(
            primary: primary.map { Link($0) },
            related: finding.subjects.dropFirst(primary.count).map { Link($0) })
    }

    /// Derives the subjects of a Prometheus alert, whose `instance` label is the name of a daemon.
    public init(alertLabels labels: [String: String]) {
        var subjects = Subject.Kind.allCases.compactMap { kind in
            labels[kind.rawValue].map { Subject(kind, $0) }
        }
        if let instance = labels["instance"] {
            let kinds: [String: Subject.Kind] = ["kvrouter": .router, "kvcontrollerd": .controller]
            let daemon = Subject(kinds[labels["job"] ?? ""] ?? .node, instance)
            if !subjects.contains(daemon) { subjects.insert(daemon, at: 0) }
        }
        self.init(primary: subjects.map { Link($0) })
    }
}
