import KVBase
import SecurityCore
import ShardCore

/// Produces one page of SCAN or HSCAN: resolves the cursor, reads from there, and encodes where the page ends. Any
/// router or leader can continue from that cursor, unless the position could not be encoded and is stored in `CursorTable`.
///
/// Every key that exists throughout a scan is returned. The bytes that a cursor omits are looked up in the first key
/// with its prefix. If that key changes meanwhile, only keys newer than the scan can be skipped, and at worst some are
/// returned twice.
public struct ScanPage: Sendable {
    public enum Step: Sendable {
        /// The caller must run this query, and pass its records to `receive`.
        case ask(ListQuery)
        /// The page, and the cursor of the next one; 0 at the end.
        case answer([ListedRecord], cursor: UInt64)
    }

    /// Thrown when the first key at or after `position` must be read before the work can continue.
    private struct Unknown: Error { var position: Bytes }

    /// A page may grow to this many records, or ten times its count, while it looks for an end that a cursor can encode.
    private static let recordsMax = 1_000
    private static let bytesMax = 8 << 20

    private let table: Bytes
    private let count: Int
    private let user: UserKey
    private let steps: [ScanCursor.Step]
    private let formatVersion: FormatVersion

    private var firstKeys: [Bytes: Bytes?] = [:]
    private var asked: Bytes?
    /// Where the lookup of `asked` goes on after it has found only keys that the user may not see, and their number.
    private var lookup: (from: (key: Bytes, isExclusive: Bool), hiddenCount: Int)?
    /// The key position at which the page begins; nil until it has been resolved from the cursor.
    private var position: Bytes?
    private var records: [ListedRecord] = []
    private var byteCount = 0
    private var hasMore = true
    /// Where the next query starts, so that it skips the keys after the last record that the user may not see. If nil,
    /// it starts after the last record.
    private var continuation: (key: Bytes, isExclusive: Bool)?
    private var hiddenCount = 0
    /// The index of the record that shares the shortest prefix with its predecessor, and that prefix's length. Ending
    /// the page before that record gives the shortest cursor.
    private var narrowest = (end: 0, common: Int.max)

    /// Prepares a page of about `count` records; nil for an invalid cursor. Cursor 0 begins at `start`, if that is set.
    public init?(
        table: Bytes, cursor: UInt64, count: Int, from start: Bytes? = nil, cursors: CursorTable?,
        user: UserKey = .default, formatVersion: FormatVersion = .highest
    ) {
        let position = cursors?.position(of: cursor, table: table, for: user)
        let isWithoutSteps = cursor == 0 || position != nil
        guard let steps = isWithoutSteps ? [] : ScanCursor.steps(of: cursor, at: formatVersion)
        else { return nil }
        self.position = cursor == 0 ? start : position
        self.table = table
        self.count = count
        self.user = user
        self.steps = steps
        self.formatVersion = formatVersion
    }

    /// Returns the next query to run, or the finished page. If the page's end cannot be encoded as a cursor, it is
    /// stored in `cursors`.
    public mutating func next(_ cursors: inout CursorTable) -> Step {
        next { [table, user] in cursors.remember($0, of: table, for: user) }
    }

    /// Returns the next query to run, or the finished page, for a caller that has no `CursorTable`. The page grows
    /// until its end can be encoded as a cursor, if necessary to the last key.
    public mutating func next() -> Step { next { _ in nil } }

    private mutating func next(remember: (Bytes) -> UInt64?) -> Step {
        do throws(Unknown) {
            return try advance(remember)
        } catch {
            asked = error.position
            var query = ListQuery(table: table)
            (query.from, query.isFromExclusive) = lookup?.from ?? (error.position, false)
            // Reads double in size along a run of hidden keys.
            query.limit = min(lookup?.hiddenCount ?? 1, Limits.listPageMax)
            query.isKeyOnly = lookup == nil
            return .ask(query)
        }
    }

    /// Handles the records of the last query.
    public mutating func receive(_ found: [ListedRecord], hasMore: Bool) {
        if let asked {
            firstKeys[asked] = .some(found.first?.key)
            (self.asked, lookup) = (nil, nil)
            return
        }
        for record in found {
            if let last = records.last {
                let common = Self.common(last.key, record.key)
                if common < narrowest.common { narrowest = (records.count, common) }
            }
            byteCount += record.key.count + record.value.count
            records.append(record)
        }
        self.hasMore = hasMore
        if !found.isEmpty { continuation = nil }
    }

    /// Handles the records of the last query for a client that may see only some keys, each of which starts with one of
    /// `prefixes`. A cursor reveals the start of the next page's first key, so a page must end before a visible key.
    /// Omitted bytes are looked up among visible keys only, or a forged cursor would show where hidden ones sort.
    public mutating func receive(
        _ found: [ListedRecord], hasMore: Bool, prefixes: [Bytes], isVisible: (Bytes) -> Bool
    ) {
        guard let last = found.last?.key else { return receive(found, hasMore: hasMore) }
        let visible = found.filter { isVisible($0.key) }
        let next = Self.start(after: last, within: prefixes)
        guard asked == nil else {
            guard visible.isEmpty, let next else { return receive(visible, hasMore: hasMore) }
            lookup = (next, (lookup?.hiddenCount ?? 0) + found.count)
            return
        }
        hiddenCount += found.count - visible.count
        receive(visible, hasMore: hasMore && next != nil)
        if let next { continuation = next }
    }

    /// Returns where the keys after `key` that start with one of `prefixes` begin; nil if there can be none.
    private static func start(after key: Bytes, within prefixes: [Bytes])
        -> (key: Bytes, isExclusive: Bool)?
    {
        if prefixes.contains(where: { key.starts(with: $0) }) { return (key, true) }
        let later = prefixes.filter { compareBytes($0, key) > 0 }
        return later.min { compareBytes($0, $1) < 0 }.map { ($0, false) }
    }

    private mutating func advance(_ remember: (Bytes) -> UInt64?) throws(Unknown) -> Step {
        if position == nil { position = try findPosition() }
        // The record behind the page tells where the next one begins.
        if records.isEmpty, hasMore { return read(count + 1) }
        if !hasMore, records.count <= count { return .answer(records, cursor: 0) }
        for end in [min(count, records.count - 1), narrowest.end] where end > 0 {
            if let cursor = try cursor(to: boundary(before: end)) {
                return .answer(Array(records[..<end]), cursor: cursor)
            }
        }
        guard hasMore else { return .answer(records, cursor: 0) }
        let recordsMax = max(Self.recordsMax, 10 * count)
        guard records.count < recordsMax, byteCount < Self.bytesMax else {
            // There are at least two records, since one alone is below `bytesMax`.
            let end = records.count - 1
            guard let cursor = remember(boundary(before: end)) else { return read(records.count) }
            return .answer(Array(records[..<end]), cursor: cursor)
        }
        return read(min(records.count, recordsMax - records.count))
    }

    private func read(_ limit: Int) -> Step {
        var query = ListQuery(table: table)
        query.from = continuation?.key ?? records.last?.key ?? position!
        query.isFromExclusive = continuation?.isExclusive ?? !records.isEmpty
        // Reads double in size along a run of hidden keys.
        query.limit = max(limit, min(hiddenCount, Limits.listPageMax))
        query.bytesMax = min(max(query.bytesMax, byteCount), Self.bytesMax - byteCount)
        return .ask(query)
    }

    // MARK: Places

    private func findPosition() throws(Unknown) -> Bytes {
        var position: Bytes = []
        for step in steps {
            switch step {
            case .byte(let byte): position.append(byte)
            case .shared(let count):
                // No key that existed when the cursor was made has this prefix any more, so start at the prefix.
                guard let first = try firstKey(from: position), first.starts(with: position),
                    first.count >= position.count + count
                else { return position }
                position = Bytes(first[..<(position.count + count)])
            }
        }
        return position
    }

    /// Returns the shortest byte string that sorts after the key of record `end - 1`, and not after the key of record
    /// `end`.
    private func boundary(before end: Int) -> Bytes {
        let (left, right) = (records[end - 1].key, records[end].key)
        return Bytes(right[...Self.common(left, right)])
    }

    /// Encodes the position `target` as a cursor; nil if it does not fit.
    private func cursor(to target: Bytes) throws(Unknown) -> UInt64? {
        // First try to omit the same bytes as the previous cursor, which needs only one lookup.
        if !steps.isEmpty, let cursor = try cursor(of: target, like: steps) { return cursor }
        return try cursor(of: target, like: [])
    }

    private func cursor(
        of target: Bytes, like model: [ScanCursor.Step]
    ) throws(Unknown) -> UInt64? {
        var head = ScanCursor(at: formatVersion)
        var start = 0
        while true {
            if let cursor = Self.cursor(head, target[start...]) { return cursor }
            var end = start
            switch Self.step(at: start, of: model) {
            case .byte?: break
            case .shared(let count)?:
                end = try sharedEnd(of: target, from: start, guess: start + count, head)
            case nil: end = try sharedEnd(of: target, from: start, guess: target.count, head)
            }
            // A `shared` step of one byte saves nothing.
            if end > start + 1 {
                guard head.append(.shared(end - start)) else { return nil }
                start = end
            }
            guard head.append(.byte(target[start])) else { return nil }
            start += 1
        }
    }

    private static func cursor(_ head: ScanCursor, _ rest: ArraySlice<UInt8>) -> UInt64? {
        var whole = head
        for byte in rest where !whole.append(.byte(byte)) { return nil }
        return whole.number
    }

    /// Returns the length of a prefix of `target` that is shared by all keys that begin with the first `start` bytes of
    /// `target`. The result is the greatest such length, or a shorter one that already lets the cursor `head` be
    /// completed. `guess` is the first length to try.
    private func sharedEnd(
        of target: Bytes, from start: Int, guess: Int, _ head: ScanCursor
    ) throws(Unknown) -> Int {
        let beginning = Bytes(target[..<start])
        guard let first = try firstKey(from: beginning) else { return start }
        var low = start
        var high = min(Self.common(first, target), target.count - 1)
        var guess = min(guess, high)
        while low < high {
            if let behind = Self.successor(target[..<guess]), let key = try firstKey(from: behind),
                key.starts(with: beginning)
            {
                high = Self.common(key, target)
            } else {
                low = guess
                var short = head
                if low > start + 1, short.append(.shared(low - start)),
                    Self.cursor(short, target[low...]) != nil
                {
                    return low
                }
            }
            guess = (low + high + 1) / 2
        }
        return low
    }

    /// Returns the step that starts at byte offset `position` of the key, if any.
    private static func step(at position: Int, of steps: [ScanCursor.Step]) -> ScanCursor.Step? {
        var offset = 0
        for step in steps {
            if offset == position { return step }
            switch step {
            case .byte: offset += 1
            case .shared(let count): offset += count
            }
        }
        return nil
    }

    private func firstKey(from position: Bytes) throws(Unknown) -> Bytes? {
        guard let key = firstKeys[position] else { throw Unknown(position: position) }
        return key
    }

    // MARK: Bytes

    private static func common(_ left: Bytes, _ right: Bytes) -> Int {
        var count = 0
        while count < left.count, count < right.count, left[count] == right[count] { count += 1 }
        return count
    }

    /// Returns the first position after all keys that begin with `prefix`; nil if there is none.
    public static func successor(_ prefix: ArraySlice<UInt8>) -> Bytes? {
        guard let last = prefix.lastIndex(where: { $0 < 0xFF }) else { return nil }
        return prefix[..<last] + [prefix[last] + 1]
    }
}
