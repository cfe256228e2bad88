import KVBase
import StoreUpgrade
import TestKit
import Testing

struct NodeCheckTests {
    @Test func aCheckRefusesLikeAStartAndNeverRaises() throws {
        let old = Bytes("format 1\nnode 3\ncluster 00000000000000c1\ndisk 0\ndisks 1\n".utf8)
        let disk = TemporaryDirectory()
        disk.write("identity", old)
        let refusing = StoreUpgrade(isAllowed: false, program: "0.6.0")
        let checked = #expect(throws: DatabaseError.self) {
            try refusing.checkNode(directories: [disk.path])
        }
        let started = #expect(throws: DatabaseError.self) {
            try refusing.raiseNode(directories: [disk.path])
        }
        #expect(checked?.message == started?.message)
        try StoreUpgrade(isAllowed: true, program: "0.6.0").checkNode(directories: [disk.path])
        #expect(disk.files == ["identity"] && disk.read("identity") == old)
    }
}
