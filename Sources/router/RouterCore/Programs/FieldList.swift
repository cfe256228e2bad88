// Cuts a command that names many fields of a hash into commands that name fewer.

import CollectionCore
import KVBase
import RESP

struct FieldList {
    private static let partBytesMax = 256 << 10

    /// The arguments that precede the fields, except the number of fields, which differs for each part.
    private let head: [Bytes]
    /// Whether the number of fields precedes the fields, as in `FIELDS 2 a b`.
    private let isCounted: Bool
    /// The number of arguments per field: 2 if each has a value, and otherwise 1.
    private let stride: Int
    private var unsent: ArraySlice<Bytes>
    /// The maximum number of fields in one part. It is low because each field may change a page and its parent in both
    /// of a paged hash's trees.
    private var partFieldsMax = 500

    /// Prepares to split `command`. `positions` are the argument indexes of its fields and, if `hasValues`, their
    /// values. These must be the last arguments, and directly follow the key or a field count.
    init(_ positions: Range<Int>, of command: ParsedCommand, hasValues: Bool = false) {
        isCounted = positions.lowerBound > 2
        head = (0..<positions.lowerBound - (isCounted ? 1 : 0)).map(command.bytes)
        stride = hasValues ? 2 : 1
        unsent = positions.map(command.bytes)[...]
    }

    var isEmpty: Bool { unsent.isEmpty }

    /// The number of fields that have not been applied.
    var fieldCount: Int { unsent.count / stride }

    var partFieldCount: Int { partCount / stride }

    var nextPart: [Bytes] {
        let count = partCount
        return head + (isCounted ? [Bytes("\(count / stride)".utf8)] : []) + unsent.prefix(count)
    }

    /// Removes the fields of `nextPart` from the list. Call this when that part has been applied.
    mutating func removePart() { unsent.removeFirst(partCount) }

    /// Makes further parts an eighth as large. Returns false if no field is left or the limit is already one field.
    mutating func shrinkParts() -> Bool {
        guard !isEmpty, partFieldsMax > 1 else { return false }
        partFieldsMax = max(1, partFieldsMax / 8)
        return true
    }

    /// Throws if a field, or a field together with its value, exceeds the size limits of a paged hash. Checks
    /// nothing if the command has no values.
    func checkSizes() throws(DatabaseError) {
        guard stride == 2 else { return }
        for index in Swift.stride(from: unsent.startIndex, to: unsent.endIndex, by: 2) {
            try CollectionLimits.check(
                field: unsent[index].count, value: unsent[index + 1].count)
        }
    }

    /// The number of arguments in the next part.
    private var partCount: Int {
        var (count, bytes) = (0, 0)
        while count < min(unsent.count, stride * partFieldsMax), bytes < Self.partBytesMax {
            bytes += unsent.dropFirst(count).prefix(stride).reduce(0) { $0 + $1.count }
            count += stride
        }
        return count
    }
}
