// Line breaking in help.

import SettingsCore
import Testing

@Suite struct HelpLayoutTests {
    @Test func wordsAreNotDivided() {
        #expect(
            HelpLayout.fill(["a", "bc", "[alias: d]", "e"], columns: 4) == [
                "a bc", "[alias: d]", "e",
            ])
    }

    @Test func onlyAnUnfinishedSentenceJoinsTheNextLine() {
        let long = String(repeating: "x", count: HelpLayout.width)
        #expect(HelpLayout.wrap("\(long) one\ntwo.\n\nthree") == "\(long)\none two.\n\nthree")
        #expect(HelpLayout.wrap("\(long) one.\nTwo.") == "\(long)\none.\nTwo.")
    }
}
