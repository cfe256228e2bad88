import KVBase

/// The random choices of a workload.
///
/// Each seed gives each named alternative its own weight, and most get very little. One seed therefore concentrates on
/// a few commands, which reaches races that a uniform mix rarely does.
final class Mix {
    private var random: SeededRandom
    private var weights: [String: Int] = [:]
    private var valueCount = 0

    init(seed: UInt64) { random = SeededRandom(seed: SeededRandom.mix(seed)) }

    func number(_ range: ClosedRange<Int>) -> Int {
        range.lowerBound + Int(random.below(UInt64(range.count)))
    }

    func oneIn(_ count: Int) -> Bool { number(1...count) == 1 }
    func any<Element>(_ elements: [Element]) -> Element { elements[number(0...elements.count - 1)] }

    /// At least one, in random order.
    func some<Element>(_ elements: [Element]) -> [Element] {
        Array(elements.shuffled(using: &random).prefix(number(1...elements.count)))
    }

    /// Up to `max`, with all orders of magnitude from 1/64 of it about equally likely.
    func duration(upTo max: Nanoseconds) -> Nanoseconds {
        Nanoseconds(1 + random.below(max.count >> random.below(7)))
    }

    func choose<Value>(_ alternatives: KeyValuePairs<String, Value>) -> Value {
        choose(Array(alternatives)) { $0.key }.value
    }

    func choose<Element>(_ elements: [Element], name: (Element) -> String) -> Element {
        let weights = elements.map { weight(of: name($0)) }
        var (rest, index) = (number(1...weights.reduce(0, +)), 0)
        while rest > weights[index] {
            rest -= weights[index]
            index += 1
        }
        return elements[index]
    }

    /// Runs one alternative.
    func command(_ alternatives: KeyValuePairs<String, () -> Command?>) -> Command? {
        choose(alternatives)()
    }

    private func weight(of name: String) -> Int {
        if let weight = weights[name] { return weight }
        let weight = any([1, 1, 8, 64])
        weights[name] = weight
        return weight
    }

    /// Unique, so that a read identifies the write. Most are numbers, which counters accept.
    func value() -> String {
        valueCount += 1
        let padding = oneIn(8) ? choose(["short values": 1, "long values": 2_000]) : 0
        return "\(valueCount)00000" + String(repeating: "x", count: padding)
    }

    /// Unique and short.
    func name() -> String {
        valueCount += 1
        return "e\(valueCount)"
    }

    /// In milliseconds. It ends within two seconds, or after the run.
    func lifetime() -> Int {
        oneIn(4) ? 86_400_000 : Int(duration(upTo: .seconds(2)).millisecondsRoundedUp)
    }
}
