// The grammar of durations and sizes.

import KVBase
import SettingsCore
import Testing

@Suite struct QuantityTextTests {
    private static let durations: [(String, Nanoseconds)] = [
        ("1h30m", .seconds(5_400)), ("1.5h", .seconds(5_400)), ("30m1h", .seconds(5_400)),
        ("3 min 20 s", .seconds(200)), ("10 S", .seconds(10)), ("+5s", .seconds(5)),
        (".5s", .milliseconds(500)), ("5.s", .seconds(5)), ("250MS", .milliseconds(250)),
        ("0.30000000000000004441s", .milliseconds(300)), ("7us", .microseconds(7)), ("0s", .zero),
        ("7d", .seconds(604_800)), ("18446744073709551615ns", Nanoseconds(.max)),
    ]

    @Test(arguments: durations)
    func durationsAreRead(text: String, value: Nanoseconds) throws {
        #expect(try DurationText.parse(text) == value)
        #expect(try DurationText.parse(DurationText.write(value)) == value)
        #expect(try SettingValue.parse(text, as: .duration(.zero...value)) == .duration(value))
        #expect(DurationText.warning(forFlag: text) == nil)
    }

    private static let badDurations: [(String, QuantityError)] = [
        ("", .notANumber), ("nan", .notANumber), ("infs", .notANumber), (".s", .notANumber),
        ("1,5h", .notANumber), ("1.2.3s", .notANumber), ("\u{661}s", .notANumber),
        ("-1s", .negative), ("1h-30m", .negative), ("30", .missingUnit), ("1h30", .missingUnit),
        ("1M", .unknownUnit("M")), ("2w", .unknownUnit("w")), ("1e3s", .unknownUnit("e")),
        ("213504d", .tooLarge), ("18446744073709551616ns", .tooLarge),
        ("18446744073709551615d", .tooLarge),
    ]

    @Test(arguments: badDurations)
    func badDurationsHaveACause(text: String, cause: QuantityError) {
        #expect(throws: cause) { try DurationText.parse(text) }
    }

    @Test func flagsKeepWhatReleasesAccepted() throws {
        #expect(try DurationText.parseFlag("30") == .seconds(30))
        #expect(try DurationText.parseFlag("0.5") == .milliseconds(500))
        #expect(DurationText.warning(forFlag: "30")?.contains("seconds") == true)
        #expect(try DurationText.parseFlag("9999999d") == .seconds(3_000_000_000))
        #expect(throws: QuantityError.tooLarge) { try DurationText.parseFlag("10000000d") }
        #expect(throws: QuantityError.missingUnit) { try DurationText.parseFlag("10000000") }
        #expect(throws: QuantityError.missingUnit) { try DurationText.parseFlag("1h30") }
    }

    private static let sizes: [(String, UInt64)] = [
        ("1.5GiB", 1_610_612_736), ("4Gi", 4_294_967_296), ("4G", 4_000_000_000),
        ("4gb", 4_000_000_000), ("64 MiB", 67_108_864), ("2k", 2_000), ("0.1KiB", 102),
        ("4096", 4_096), ("7B", 7), ("0", 0), ("1PiB", 1_125_899_906_842_624),
        ("18446744073709551615", .max),
    ]

    @Test(arguments: sizes)
    func sizesAreRead(text: String, value: UInt64) throws {
        #expect(try SizeText.parse(text) == value)
        #expect(try SizeText.parse(SizeText.write(value)) == value)
    }

    private static let badSizes: [(String, QuantityError)] = [
        ("", .notANumber), ("NaN", .notANumber), ("1,000", .notANumber), ("1G5M", .notANumber),
        ("1e3", .notANumber), ("-1", .negative), ("1.5", .missingUnit),
        ("1XB", .unknownUnit("XB")), ("1iB", .unknownUnit("iB")), ("16384PiB", .tooLarge),
        ("18446744073709551616", .tooLarge), ("8MiB/s", .perSecond), ("8MiB/h", .notANumber),
    ]

    @Test(arguments: badSizes)
    func badSizesHaveACause(text: String, cause: QuantityError) {
        #expect(throws: cause) { try SizeText.parse(text) }
    }

    @Test func onlyBareSizesGetAWarning() {
        #expect(SizeText.warning(for: "4096")?.contains("bytes") == true)
        #expect(SizeText.warning(for: "0") == nil && SizeText.warning(for: "4KiB") == nil)
    }

    @Test(arguments: [("1.5GiB", "1536MiB"), ("1G", "1GB"), ("1500", "1500B"), ("0", "0")])
    func generatedFilesNameTheUnit(text: String, written: String) throws {
        let kind = Setting.Kind.bytes(0...Int.max)
        #expect(try SettingValue.parse(text, as: kind).writtenWithUnit(as: kind) == written)
    }
}
