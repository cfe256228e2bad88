import NodeCore
import Testing

@Suite struct SpareRoomTests {
    /// A restored table must not take the room in which clients write, nor keep it from coming back.
    @Test(arguments: [64 << 20, 10 << 30, 4 << 40] as [UInt64])
    func restoresEndWhileClientsWrite(total: UInt64) {
        var space = DiskSpace()
        _ = space.update(total: total, free: DiskSpace.spare(of: total) - 1)
        #expect(!space.isFull)
        _ = space.update(total: total, free: 0)
        #expect(space.isFull)
        _ = space.update(total: total, free: DiskSpace.spare(of: total) - 1)
        #expect(!space.isFull)
    }
}
