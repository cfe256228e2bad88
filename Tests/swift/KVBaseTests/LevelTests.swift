import KVBase
import Testing

struct LevelTests {
    @Test func aMarkComesBackWhateverFollowsIt() throws {
        let mark = FormatVersionMarker(formatVersion: 2, version: "0.2.0")
        #expect(try FormatVersionMarker(mark.encode()) == mark)
        #expect(try FormatVersionMarker(mark.encode() + [1, 2, 3]) == mark)
        for count in 0..<mark.encode().count {
            #expect(throws: DatabaseError.self) {
                try FormatVersionMarker(Bytes(mark.encode()[..<count]))
            }
        }
    }

    @Test func aVersionBelowTheLowestIsReadButNotJoined() throws {
        let old = FormatVersion.lowest.rawValue - 1
        #expect(
            try FormatVersionMarker(formatVersion: old, version: "").known(in: "/data") == .lowest)
        let error = #expect(throws: DatabaseError.self) { try FormatVersion(announced: old) }
        #expect(error?.code == .refused)
        #expect(try FormatVersion(announced: old + 1) == .lowest)
    }

    @Test func aLevelAboveTheOwnIsRefusedWithWhatToInstall() throws {
        let own = FormatVersionMarker(
            formatVersion: FormatVersion.highest.rawValue, version: "0.2.0")
        #expect(try own.known(in: "/data") == .highest)
        let newer = FormatVersionMarker(
            formatVersion: FormatVersion.highest.rawValue + 1, version: "0.4.0")
        let error = #expect(throws: DatabaseError.self) {
            try newer.known(in: "/data")
        }
        #expect(error?.code == .invalidRequest)
        #expect(
            error?.message
                == "/data was written at format version \(newer.formatVersion) by 0.4.0; this is \(Product.version), "
                + "which supports format versions up to \(own.formatVersion). Install 0.4.0 or later. Nothing was changed."
        )
    }
}
