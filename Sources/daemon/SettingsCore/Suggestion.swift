// "Did you mean": the nearest known word to a mistyped one.

public enum Suggestion {
    /// Returns `; did you mean "x"?` with the setting or key in `known` that is closest to `word`, or an empty string
    /// if none is close.
    public static func phrase(for word: String, among known: [String]) -> String {
        guard let (name, edits) = nearest(to: word, among: known),
            edits <= max(1, min(3, name.count / 2))
        else { return "" }
        return "; did you mean \"\(name)\"?"
    }

    /// Returns `; did you mean x?` for a misspelled word of a command line, or "" if no word in `known` is close.
    public static func text(for word: String, in known: [String]) -> String {
        match(for: word, in: known).map { "; did you mean \($0)?" } ?? ""
    }

    /// Returns the word in `known` that `word` probably misspells, or nil. It allows one edit per three characters,
    /// usually fewer than `phrase` does, because commands are short and often similar.
    public static func match(for word: String, in known: [String]) -> String? {
        guard let (name, edits) = nearest(to: word, among: known), edits <= max(1, word.count / 3)
        else { return nil }
        return name
    }

    public static func nearest(to word: String, among known: [String]) -> (
        word: String, edits: Int
    )? {
        known.map { (word: $0, edits: distance(word, $0)) }.min { $0.edits < $1.edits }
    }

    /// Levenshtein's distance with swaps of neighbours (optimal string alignment).
    static func distance(_ left: String, _ right: String) -> Int {
        let a = Array(left.lowercased().utf8)
        let b = Array(right.lowercased().utf8)
        var beforePrevious: [Int] = []
        var previous = Array(0...b.count)
        for i in a.indices {
            var current = [i + 1]
            for j in b.indices {
                var best = min(
                    previous[j + 1] + 1, current[j] + 1, previous[j] + (a[i] == b[j] ? 0 : 1))
                if i > 0, j > 0, a[i] == b[j - 1], a[i - 1] == b[j] {
                    best = min(best, beforePrevious[j - 1] + 1)
                }
                current.append(best)
            }
            beforePrevious = previous
            previous = current
        }
        return previous[b.count]
    }
}
