// The figures that kvctl and kvbench print.

import Quantities
import Testing

@Suite struct QuantityTests {
    @Test(arguments: [
        (0.0, 1, "0.0"), (9.96, 1, "10.0"), (1.05, 2, "1.05"), (2.5, 0, "3"), (0.004, 3, "0.004"),
        (1_000.0, 9, "1000.000000000"), (-1.0, 1, "0.0"),
    ])
    func decimalsAreRoundedAndPadded(value: Double, digits: Int, text: String) {
        #expect(Quantity.decimal(value, digits: digits) == text)
    }

    @Test func largeNumbersGetUnitsOrSeparators() {
        #expect(Quantity.bytes(1_536) == "1.5 KiB")
        #expect(Quantity.count(12_345) == "12.3k")
        #expect(Quantity.grouped(1_234_567) == "1,234,567")
        #expect(Quantity.grouped(-123) == "-123")
    }
}
