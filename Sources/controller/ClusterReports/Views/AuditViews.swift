import AdminAPI
import ControllerCore
import KVBase

/// The commands of the audit log with their results. Each entry is decoded only once.
public struct AuditedCommands {
    /// The retained commands, oldest first.
    public private(set) var all: [AuditedCommandView] = []
    /// The number of the first entry that has not been decoded yet.
    public private(set) var next: UInt64 = 1

    public init() {}

    /// Adds the commands of new audit entries, and drops commands that are no longer retained. `records` is the whole
    /// stored log in order; it may lack the newest entries that `head` counts.
    public mutating func follow(_ records: [MetadataRecord], head: AuditHead) {
        let new = records.suffix(Int(clamping: head.next - min(next, head.next)))
        append(AuditTrail(Array(new), head: head).entries.filter { $0.number >= next })
        all.removeFirst(all.firstIndex { $0.number >= head.first } ?? all.count)
    }

    public mutating func append(_ entries: [AuditEntry]) {
        for entry in entries {
            next = entry.number &+ 1
            switch entry.event {
            case .requested(let arguments):
                all.append(
                    AuditedCommandView(
                        number: entry.number, at: entry.at, caller: entry.caller,
                        proven: Nullable(entry.proven), address: entry.address, verb: entry.verb,
                        arguments: arguments,
                        outcome: AuditedCommandView.Outcome.unknown.rawValue,
                        text:
                            "no result was recorded: the controller failed over or lost its metadata store"
                    ))
            case .answered(let request, let isDone, let text):
                guard let index = all.lastIndex(where: { $0.number <= request }),
                    all[index].number == request
                else { continue }
                all[index].outcome = (isDone ? AuditedCommandView.Outcome.done : .refused).rawValue
                all[index].text = text
            }
        }
    }
}

extension AuditTrail {
    /// Returns all retained commands, oldest first.
    public func commands() -> [AuditedCommandView] {
        var commands = AuditedCommands()
        commands.append(entries)
        return commands.all
    }
}
