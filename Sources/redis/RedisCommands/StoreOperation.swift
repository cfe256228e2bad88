// The interface between commands and a store.
//
// Requests refer to keys, fields and values by argument position, so building one allocates nothing. They are valid as
// long as the command.

import KVBase
import RESP
import ShardCore
import ValueCore

/// Parses the arguments of a command whose arity has already been checked. It must have no side effects, since a store
/// may call it again.
public typealias ArgumentParser<Request> =
    @Sendable (ParsedCommand) throws(DatabaseError) -> Request

/// What a command asks of a store. Except for `scan` and `copy`, each key or field yields one `StoreResult`.
public enum StoreOperation: Sendable {
    case get(Projection, ArgumentParser<GetRequest>)
    case scan(ArgumentParser<ScanRequest>)
    /// Sets keys or fields. With `ifAbsent`, writes nothing if any exists; a request on fields must then have only one.
    case put(ifAbsent: Bool, ArgumentParser<PutRequest>)
    case delete(ArgumentParser<DeleteRequest>)
    /// An atomic read-modify-write of one key, or of each field.
    case update(UpdateKind, ArgumentParser<UpdateRequest>)
    /// Copies or renames the key in argument 1 to argument 2, with its type and TTL. Yields one result.
    case copy(ArgumentParser<CopyRequest>)
}

/// What a read needs, so that the store can omit the rest.
public enum Projection: Sendable {
    /// The value. A key of another type is an error.
    case string
    /// The value. A key of another type counts as missing.
    case stringOrMissing
    /// The stored content of any type.
    case content
    /// Existence and type.
    case metadata
    /// Reads the expiry time for TTL and related commands. The result also has the store's time, `StoreResult.now`.
    case expiry

    @inlinable
    public var hasValue: Bool { self != .metadata && self != .expiry }
}

/// Classifies an update for flow control and metrics.
public enum UpdateKind: Sendable {
    /// The update has a short reply.
    case modify
    /// Replies with the previous value.
    case getAndModify, getAndDelete
}

public struct GetRequest {
    public var positions: Range<Int>
    /// Whether the leader confirms its leadership with a majority instead of using its lease. Only for KV.GET.
    public var isQuorum = false
    /// If set, any replica that is at most this far behind may respond. Only for KV.GET.
    public var stalenessMax: Nanoseconds?
}

public struct PutRequest {
    /// The argument positions of the keys or fields, each followed by its value.
    public var pairs: Range<Int>
    /// Whether the reply needs to know if each key existed before (`StoreResult.exists`), which costs the store a read.
    public var needsExistence = false
    public var options = RecordWriteOptions()

    @inlinable
    public var positions: StrideTo<Int> {
        stride(from: pairs.lowerBound, to: pairs.upperBound, by: 2)
    }
}

public struct DeleteRequest {
    public var positions: Range<Int>
    public var options = RecordWriteOptions()
}

/// Write options that apply only to `DataCommand.Target.records`.
public struct RecordWriteOptions {
    /// The sequencer that the record must have; `.zero` if it must not exist.
    public var expected: Sequencer?
    public var acks: WriteAcks?
    /// The context of an earlier read, which identifies the conflicting values that the write replaces.
    public var context: ReadContext?
}

public struct UpdateRequest {
    public var arguments: Range<Int>
    public var update: ValueUpdate
    /// Whether each field in `arguments` is followed by a value to set, which takes the place of `update.change`.
    public var hasValues = false
    /// A condition, such as `.ifAbsent`, that must hold for all fields, or none is changed.
    public var condition: UpdateOptions = []
    /// Whether a key that names a table counts as missing instead of being an error.
    public var skipsTables = false

    public func fields(of command: ParsedCommand) -> [FieldUpdate] {
        (0..<count).map { field($0, of: command) }
    }

    public var count: Int { arguments.count / (hasValues ? 2 : 1) }

    /// Whether the update changes at most TTLs and removes nothing, so that a field that is named twice returns the
    /// same value twice.
    public var keepsValues: Bool {
        if case .keep = update.change { !hasValues && !update.mayRemove } else { false }
    }

    public func field(_ index: Int, of command: ParsedCommand) -> FieldUpdate {
        let position = arguments.lowerBound + index * (hasValues ? 2 : 1)
        var update = update
        if hasValues { update.change = .set(command[position + 1]) }
        return FieldUpdate(command[position], update)
    }
}

public struct CopyRequest {
    /// Whether the source is deleted, as by RENAME. A missing source is then the error `noSuchKey`.
    public var removesSource: Bool
    public var replacesDestination: Bool
    /// The destination's database, if the command names one. It may be the connection's own.
    public var database: DatabaseID?
}
