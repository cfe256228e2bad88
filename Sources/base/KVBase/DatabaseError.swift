// The one error type that crosses process boundaries: a code to act on, a sentence to read.

/// Why a request failed. Raw values are on the wire: never renumber.
public enum ErrorCode: UInt8, Sendable, CaseIterable {
    /// The request is invalid, for example because of its size or an unknown option.
    case invalidRequest = 1
    /// A key, value, name, batch or frame exceeds its limit.
    case tooLarge = 2
    case tableNotFound = 3
    case tableExists = 4
    /// The record's sequencer is not the one that a conditional write expected.
    case conditionFailed = 5
    /// The replica is not the leader, or has no lease; the message may name the leader.
    case notLeader = 6
    /// The request's shard epoch differs from the group's, because the router's cluster map is outdated or ahead of the
    /// group.
    case staleEpoch = 7
    /// The request was not applied and may be retried. Typical causes are a missing leader or majority, or a daemon
    /// that is starting.
    case unavailable = 8
    /// The request was sent and its outcome cannot be known; it may have been applied.
    case unknownOutcome = 9
    /// A queue is full; repeat later.
    case overloaded = 10
    /// The deadline passed before the request was forwarded, so it was not applied.
    case deadlineExceeded = 11
    /// A disk or file failed, or holds damaged data.
    case storageFailed = 12
    /// The request comes from a deposed controller, or names an unknown replica or an earlier
    /// process incarnation. A shard command gets it if the group lacks the shard at that epoch.
    case fenced = 13
    /// A precondition of an operator command does not hold; the message says what would work.
    case refused = 14
    /// A peer sent bytes that violate the protocol, or stored data cannot be decoded.
    case malformed = 15
    /// The user name or password was not accepted.
    case unauthenticated = 16
    /// The value has another type than the command requires (WRONGTYPE in Redis).
    case wrongKind = 17
    /// The key is the name of a table, so it cannot be used as a plain value.
    case isTable = 18
    /// The hash is large and stored in pages, so it can be read only by a program (commands that the leader evaluates).
    /// This code is sent only between nodes and routers.
    case hasPages = 19
}

extension ErrorCode? {
    /// Whether a write with this result has a final outcome: it took effect (nil), or its condition failed.
    public var settlesWrite: Bool { self == nil || self == .conditionFailed }
}

/// The kind of a storage error, which decides how a daemon reacts.
public enum StorageFault: UInt8, Hashable, Sendable {
    /// The disk is full. Work resumes by itself once there is space.
    case full
    /// The process or machine has run out of file descriptors or memory, or does not have its network address yet.
    /// Nothing is wrong with the disk, and the same call may succeed a moment later.
    case exhausted
    /// The bytes read differ from those that were written.
    case damaged
    /// A later release wrote the data in an unknown format. It is intact and must not be changed.
    case newer
    /// Any other error. The disk cannot be trusted from here on.
    case broken

    /// Whether the fault is transient and loses no data.
    public var isTransient: Bool { self == .full || self == .exhausted }
}

/// The error of all database operations: a code for programs, a message for people, and the cause
/// where one is known.
public struct DatabaseError: Error, Hashable, Sendable, CustomStringConvertible {
    /// Distinguishes errors that share a code, where a new code would break older peers.
    public enum Reason: Hashable, Sendable {
        /// A frame was corrupted in transit.
        case checksumMismatch
    }

    public var code: ErrorCode
    public var message: String
    /// Set if a disk or file caused the error. It is not sent to other processes.
    public var fault: StorageFault?
    /// A more specific cause than `code`, if one is known. It is not sent to other processes.
    public var reason: Reason?

    public init(_ code: ErrorCode, _ message: String) {
        self.code = code
        self.message = message
        fault = code == .storageFailed ? .broken : nil
    }

    /// Creates a storage error, with the code that `fault` implies. Transient faults get a code that allows a retry:
    /// `.overloaded` for a full disk, and `.unavailable` for exhausted resources.
    public init(_ fault: StorageFault, _ message: String) {
        code =
            switch fault {
            case .full: .overloaded
            case .exhausted: .unavailable
            case .newer: .invalidRequest
            case .damaged, .broken: .storageFailed
            }
        self.message = message
        self.fault = fault
    }

    public var description: String { "\(code): \(message)" }
}
