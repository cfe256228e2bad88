/// The subjects of an event. They are given by name, because routers, zones and clients have no id,
/// and an entry outlives its nodes and tables.
public struct EventLinks: Hashable, Sendable {
    public struct Link: Hashable, Sendable {
        /// The kind of a finding's subject, such as `node`. A later release may store others.
        public let kind: String
        public let name: String

        public init(_ kind: String, _ name: String) {
            self.kind = kind
            self.name = name
        }
    }

    /// The main subjects. Together with its code, they identify a finding.
    public let primary: [Link]
    public let related: [Link]

    public init(primary: [Link] = [], related: [Link] = []) {
        self.primary = primary
        self.related = related
    }

    public var all: [Link] { primary + related }

    // MARK: Stored form

    /// A field that every entry with links has. It distinguishes an entry about the whole cluster, whose links are
    /// empty, from one that was stored before links existed.
    private static let marker = EventRecord.Field(name: "linked", value: .bool(true))
    private static let primaryPrefix = "about."
    private static let relatedPrefix = "related."

    /// The links, encoded as extra fields of the event's record. Releases that do not know links ignore them.
    var fields: [EventRecord.Field] {
        func encode(_ links: [Link], _ prefix: String) -> [EventRecord.Field] {
            links.map { EventRecord.Field(name: prefix + $0.kind, value: .string($0.name)) }
        }
        return [Self.marker] + encode(primary, Self.primaryPrefix)
            + encode(related, Self.relatedPrefix)
    }

    init?(_ record: EventRecord) {
        guard record.fields.contains(Self.marker) else { return nil }
        func decode(_ prefix: String) -> [Link] {
            record.fields.compactMap { field in
                guard field.name.hasPrefix(prefix), case .string(let name) = field.value else {
                    return nil
                }
                return Link(String(field.name.dropFirst(prefix.count)), name)
            }
        }
        self.init(primary: decode(Self.primaryPrefix), related: decode(Self.relatedPrefix))
    }
}
