import KVBase
import RESP
import ValueCore

/// How a command's results, one per key or field, become its reply. The results may arrive in any order, one at a time.
public enum ReplyFormat: Sendable {
    /// Writes the reply for one result. If it throws, it must do so before it writes anything.
    public typealias Element =
        @Sendable (StoreResult, inout RESPWriter) throws(DatabaseError) -> Void

    case ok
    /// Replies with the number of results whose `exists` equals `existing`.
    case count(existing: Bool)
    /// Replies with one element, formatted from the only result, or from any one if the results are all equal.
    case one(Element)
    /// Like `one`, but the formatter is built from the command's arguments. Costs an allocation per request.
    case parameterized(ArgumentParser<Element>)
    /// An array with an element per result.
    case each(Element)

    /// Writes the reply from `count` results. Precondition: the format is not `parameterized`; see `bound(to:)`.
    public func write(count: Int, into writer: inout RESPWriter, result: (Int) -> StoreResult) {
        func write(_ element: Element, _ result: StoreResult) {
            do throws(DatabaseError) { try element(result, &writer) } catch { writer.error(error) }
        }
        switch self {
        case .ok: writer.ok()
        case .count(let existing):
            writer.integer(Int64((0..<count).count { result($0).exists == existing }))
        case .one(let element): write(element, result(0))
        case .each(let element):
            writer.array(count: count)
            for index in 0..<count { write(element, result(index)) }
        case .parameterized: preconditionFailure("internal error: the reply needs its arguments")
        }
    }

    /// Resolves a `parameterized` format with the command's arguments. Any other format is returned as it is.
    public func bound(to command: ParsedCommand) throws(DatabaseError) -> ReplyFormat {
        guard case .parameterized(let parse) = self else { return self }
        return .one(try parse(command))
    }
}

/// Reply formatters that several commands share.
enum Replies {
    static let value: ReplyFormat.Element = { result, writer in
        if let value = result.value { writer.bulk(value) } else { writer.null() }
    }

    static let length: ReplyFormat.Element = { $1.integer(Int64($0.value?.count ?? 0)) }

    /// Replies with an integer, parsed from the counter or length that an update returned as text.
    static let number: ReplyFormat.Element = { result, writer in
        writer.integer(result.value.flatMap { Int64(canonical: $0) } ?? 0)
    }

    static let isApplied: ReplyFormat.Element = { $1.integer($0.isApplied ? 1 : 0) }

    static func expiry(_ unit: ExpiryUnit, isField: Bool) -> ReplyFormat.Element {
        let query = TTLQuery(
            isAbsolute: unit.isPointInTime, inSeconds: unit.inSeconds, isField: isField)
        return { (result, writer) throws(DatabaseError) in
            // The node found the value alive, even if `now` is from a clock that is ahead.
            writer.integer(try query.response(result.stored, at: min(result.now!, result.deadline)))
        }
    }
}
