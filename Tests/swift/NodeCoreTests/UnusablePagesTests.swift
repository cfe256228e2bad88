import NodeCore
import Testing

/// All sizes are in MiB. The file system keeps 100 in reserve.
@Suite struct UnusablePagesTests {
    private var pages = UnusablePages()

    private mutating func usable(
        free: UInt64, file: UInt64, reusable: UInt64, reader: UInt64? = nil
    ) -> UInt64 {
        var room = SnapshotCapacity()
        (room.freeBytes, room.reservedBytes) = (free << 20, 100 << 20)
        room.reusableBytes = reusable << 20
        return pages.subtracting(from: room, fileBytes: file << 20, oldestReader: reader)
            .reusableBytes >> 20
    }

    @Test mutating func pagesThatStayFreeWhileTheFileGrowsAreUnusable() {
        #expect(usable(free: 190, file: 500, reusable: 300) == 300)
        #expect(usable(free: 186, file: 504, reusable: 300) == 300)
        #expect(usable(free: 182, file: 508, reusable: 300) == 0)
        // A drop frees further pages.
        #expect(usable(free: 182, file: 508, reusable: 350) == 50)
        // A sweep returns most pages to the file system.
        #expect(usable(free: 199, file: 200, reusable: 2) == 0)
        #expect(usable(free: 199, file: 200, reusable: 42) == 40)
    }

    @Test mutating func growthBeforeADropSaysNothingAboutItsPages() {
        #expect(usable(free: 190, file: 500, reusable: 0) == 0)
        #expect(usable(free: 184, file: 506, reusable: 0) == 0)
        #expect(usable(free: 180, file: 510, reusable: 300) == 300)
        #expect(usable(free: 180, file: 510, reusable: 100) == 100)
    }

    @Test mutating func theEndOfAReaderEndsTheMeasurement() {
        #expect(usable(free: 190, file: 500, reusable: 300, reader: 1) == 300)
        #expect(!pages.awaitsReader)
        #expect(usable(free: 182, file: 508, reusable: 300, reader: 1) == 0)
        #expect(pages.awaitsReader)
        #expect(usable(free: 182, file: 508, reusable: 300) == 300)
        #expect(!pages.awaitsReader)
    }

    @Test mutating func fillingHolesIsNoSignOfUnusablePages() {
        #expect(usable(free: 190, file: 500, reusable: 300) == 300)
        #expect(usable(free: 182, file: 508, reusable: 297) == 297)
    }

    @Test mutating func allPagesCountWhileThereIsSpareSpace() {
        #expect(usable(free: 400, file: 500, reusable: 300) == 300)
        #expect(usable(free: 200, file: 700, reusable: 300) == 300)
        #expect(usable(free: 199, file: 701, reusable: 300) == 0)
        #expect(usable(free: 250, file: 701, reusable: 300) == 300)
    }
}
