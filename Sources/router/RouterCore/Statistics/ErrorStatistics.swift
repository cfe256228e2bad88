/// Counts error replies by their first word, for INFO errorstats. Scripts can choose any word, so new words beyond
/// `wordsMax`, and overlong ones, count as `ERR`.
struct ErrorStatistics {
    static let wordsMax = 128
    private static let wordBytesMax = 32
    private static let fallback = "ERR"
    /// The router's own error words, which have entries from the start so that scripts cannot displace them.
    private static let ownWords = [
        fallback, "BUSYGROUP", "CONDITION", "CROSSSLOT", "EXECABORT", "NOAUTH", "NOGROUP", "NOPERM",
        "NOPROTO",
        "NOSCRIPT", "NOTBUSY", "TOOLARGE", "TRYAGAIN", "UNAVAILABLE", "UNKNOWN", "WRONGPASS",
        "WRONGTYPE",
    ]

    private var counts = Dictionary(uniqueKeysWithValues: ownWords.map { ($0, UInt64(0)) })

    /// Returns the first word of `line`, an error reply without its `-`. Returns `ERR` unless the word is short and has
    /// only capital letters, digits and `_`, since other characters could break the format of INFO.
    static func word(of line: ArraySlice<UInt8>) -> String {
        let word = line.prefix(wordBytesMax + 1).prefix { $0 != 0x20 && $0 != 0x0D }
        let isPlain = word.allSatisfy {
            (0x41...0x5A).contains($0) || (0x30...0x39).contains($0) || $0 == 0x5F
        }
        return isPlain && (1...wordBytesMax).contains(word.count)
            ? String(decoding: word, as: UTF8.self) : fallback
    }

    mutating func record(_ word: String) {
        let hasSpace = counts[word] != nil || counts.count < Self.wordsMax
        counts[hasSpace ? word : Self.fallback, default: 0] += 1
    }

    /// Counts an EXEC that a watched key has aborted. Its reply is a null, but earlier releases counted it as an error.
    mutating func recordWatchConflict() { record("CONDITION") }

    /// The counts in alphabetical order. `ERR` is listed after any error, because earlier releases counted most errors
    /// under it.
    var totals: [(word: String, count: UInt64)] {
        guard counts.values.contains(where: { $0 > 0 }) else { return [] }
        return counts.filter { $0.value > 0 || $0.key == Self.fallback }
            .sorted { $0.key < $1.key }.map { ($0.key, $0.value) }
    }
}
