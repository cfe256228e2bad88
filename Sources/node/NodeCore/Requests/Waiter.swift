import ShardCore

/// Identifies the recipient of a pending response. It can safely outlive its session, because a reused session slot has
/// another generation.
public struct Waiter: Sendable {
    public var slot: Int32
    public var generation: UInt32
    /// The controller's command id; or the router's token, with `confirmation` in the upper half.
    public var token: UInt64
    /// When the request came, in microseconds of the loop's clock, cut to 32 bits.
    public var received: UInt32
    /// The kind under which metrics count the request.
    public var kind: RequestKind
    /// The acknowledgements that a write waits for.
    public var acks: WriteAcks
    /// Whether the router has the leader's own acknowledgement, and gets a second one when a majority has the write.
    public var isAcknowledged = false
    /// The user whose fair share of a queue the request counts against.
    public var user: UserTag

    public init(
        slot: Int32, generation: UInt32, token: UInt64, received: UInt32 = 0,
        kind: RequestKind = .get, acks: WriteAcks = .majority, user: UserTag = .untagged
    ) {
        self.slot = slot
        self.generation = generation
        self.token = token
        self.received = received
        self.kind = kind
        self.acks = acks
        self.user = user
    }

    /// The number of the confirmation that the response to this read must wait for (`UnconfirmedResponses`), or 0 if
    /// it needs none. Precondition: the request is from a router.
    public var confirmation: UInt32 {
        get { UInt32(truncatingIfNeeded: token >> 32) }
        set { token = UInt64(newValue) << 32 | UInt64(UInt32(truncatingIfNeeded: token)) }
    }

    /// The `slot` of a waiter for a controller command. Its `token` is the command's id, which is unique within the
    /// controller's term, and its `generation` is the low half of that term.
    public static let commandSlot: Int32 = -1
    /// The `slot` of a waiter for a request to a quorum table. The node assigns its `token`.
    public static let rangeSlot: Int32 = -3
    /// The waiter for an entry that the node logs on its own, and that needs no response.
    public static let noOne = Waiter(slot: -2, generation: 0, token: 0)
}

/// The kinds of requests that metrics tell apart.
public enum RequestKind: UInt8, CaseIterable, Sendable {
    case get, put, delete, list

    public var name: String { "\(self)" }

    public init(_ code: OperationCode) {
        switch code {
        case .get, .readRecord, .readRecords, .query, .wait: self = .get
        case .list: self = .list
        case .delete: self = .delete
        default: self = .put
        }
    }
}
