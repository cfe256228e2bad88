// Random choices.

import KVBase

extension SeededRandom {
    public mutating func any<Element>(of choices: [Element]) -> Element? {
        choices.isEmpty ? nil : pick(choices)
    }

    /// `choices` must not be empty.
    mutating func pick<Element>(_ choices: [Element]) -> Element {
        choices[Int(below(UInt64(choices.count)))]
    }

    mutating func coin() -> Bool { chance(1, in: 2) }

    /// Below 2^`bits`, with each order of magnitude equally likely.
    mutating func logUniform(bits: UInt64) -> UInt64 { below(1 << below(bits + 1)) }
}
