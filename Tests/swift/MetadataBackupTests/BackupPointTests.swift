import KVBase
import MetadataBackup
import Testing

@Suite struct BackupPointTests {
    @Test(arguments: ["newest", "revision:7", "time:1700000000000"])
    func aPointSurvivesItsText(text: String) {
        #expect(BackupPoint(text)?.text == text)
    }

    @Test(arguments: ["", "newest:", "newest:abc", "newest:7", "revision", "revision:abc", "time:"])
    func otherTextIsRefused(text: String) {
        #expect(BackupPoint(text) == nil)
    }
}
