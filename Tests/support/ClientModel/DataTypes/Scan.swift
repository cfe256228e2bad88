// A scan is not a snapshot. It counts as one read of every key in its range, whether returned or not, at some time
// between its first request and its last reply. That checks both its contents and its completeness.

final class Scan {
    enum Method {
        /// `KV.LIST`.
        case list(table: String, range: Range<String>?, isQuorum: Bool)
        /// `HSCAN`.
        case cursor(table: String)
        /// `HGETALL`.
        case whole(table: String)
        /// `SCAN`.
        case keyspace(database: Int)
    }

    private static let pagesMax = 10_000

    private let method: Method
    private let pageSize: Int
    private let history: History
    /// All keys that the workload has ever used in the table.
    private let keys: () -> [Key]
    private var first: Exchange?
    private var pages = 0
    private var lastName = ""
    private var found: [String: Reply] = [:]

    init(_ method: Method, pageSize: Int, _ history: History, keys: @escaping () -> [Key]) {
        (self.method, self.pageSize, self.history, self.keys) = (method, pageSize, history, keys)
    }

    /// A page that fails ends the scan.
    func page(at cursor: String? = nil) -> Command {
        var words: [String]
        switch method {
        case .list(let table, let range, let isQuorum):
            words = ["KV.LIST", table, "LIMIT", "\(pageSize)"]
            if let range { words += ["FROM", range.lowerBound, "TO", range.upperBound] }
            if let cursor { words += ["CURSOR", cursor] }
            if isQuorum { words.append("QUORUM") }
        case .cursor(let table): words = ["HSCAN", table, cursor ?? "0", "COUNT", "\(pageSize)"]
        case .whole(let table): words = ["HGETALL", table]
        case .keyspace: words = ["SCAN", cursor ?? "0", "MATCH", "{*}:?", "COUNT", "\(pageSize)"]
        }
        let database = if case .keyspace(let database) = method { database } else { 0 }
        return Command(words: words, defaultDatabase: database, followUp: receive)
    }

    private func receive(_ page: Exchange) throws(ClientViolation) -> Command? {
        guard let reply = page.result else { return nil }
        // The command refers to this scan.
        var whole = first ?? page
        whole.command.followUp = nil
        first = whole
        var (cursor, entries, width) = (reply[0]?.text, reply[1]?.elements, 2)
        switch method {
        case .list: width = 3
        case .whole: (cursor, entries) = (nil, reply.elements)
        case .cursor: break
        case .keyspace: width = 1
        }
        guard let entries, entries.count % width == 0 else {
            throw page.violation("unexpected reply")
        }
        if case .list = method {
            guard entries.count <= width * pageSize else { throw page.violation("page too long") }
        } else {
            // Numeric cursors may repeat records near a page boundary.
            lastName = ""
            if cursor == "0" { cursor = nil }
        }
        for index in stride(from: 0, to: entries.count, by: width) {
            guard let name = entries[index].text, name > lastName else {
                throw page.violation("keys are repeated or out of order")
            }
            lastName = name
            found[name] = .array(Array(entries[index + 1..<index + width]))
        }
        pages += 1
        guard pages < Self.pagesMax else { throw page.violation("the scan does not end") }
        if let cursor { return self.page(at: cursor) }
        whole.end = page.end
        try recordReads(whole)
        return nil
    }

    private func recordReads(_ whole: Exchange) throws(ClientViolation) {
        for key in keys() {
            if case .list(_, let range?, _) = method, !range.contains(key.name) { continue }
            let entry = found.removeValue(forKey: key.name)
            var read = whole
            switch method {
            case .list: (read.command, read.reply) = (Records.get(key), entry ?? .null)
            case .cursor, .whole: (read.command, read.reply) = (Fields.get(key), entry?[0] ?? .null)
            case .keyspace: (read.command, read.reply) = (Keys.exists(key), .flag(entry != nil))
            }
            read.command.words = whole.command.words + ["(\(key.name))"]
            read.command.level = .scan
            try history.record(read)
        }
        found[Fields.padding] = nil
        if let name = found.keys.min() {
            throw whole.violation("'\(name)' is out of range or was never written")
        }
    }
}
