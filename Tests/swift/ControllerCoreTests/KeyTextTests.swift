import ControllerCore
import KVBase
import Testing

@Suite struct KeyTextTests {
    @Test func everyByteSurvivesItsText() {
        let key = Bytes(0...255)
        #expect(KeyText.key(KeyText.text(key)) == key)
        #expect(KeyText.key(#"\xAb"#) == [0xAB])
    }

    @Test(arguments: [#"\x+f"#, #"\x-0"#, #"\xf"#, #"\xfg"#, #"\x"#, #"\n"#, #"a\"#])
    func anEscapeNeedsTwoHexadecimalDigits(text: String) {
        #expect(KeyText.key(text) == nil)
    }
}
