import TestKit
import Testing

@testable import Daemon

@Suite struct MountedDeviceTests {
    @Test func subvolumesBelongToTheirFileSystem() throws {
        let mounts = """
            21 1 0:31 /b /srv/b\\040c rw - btrfs /dev/sdb rw,subvol=/b
            2 1 8:31 / /srv/d rw shared:2 - ext4 /dev/sdb15 rw
            3 1 0:31 /a /srv/a rw shared:1 - btrfs /dev/sdb rw,subvol=/a
            4 1 0:43 / /run rw - tmpfs tmpfs rw
            5 1 0
            """
        let numbers = try [21, 2, 3, 4].map {
            try #require(MountedDevice.number(ofMount: $0, in: mounts))
        }
        #expect(numbers.map { numbers.firstIndex(of: $0) } == [0, 1, 0, 3])
        #expect(MountedDevice.number(ofMount: 5, in: mounts) == nil)
        #expect(MountedDevice.number(ofMount: 9, in: mounts) == nil)
    }

    @Test func realDirectoriesAreFoundInTheirMounts() throws {
        let (first, second) = (TemporaryDirectory(), TemporaryDirectory())
        let number = try #require(MountedDevice.number(of: first.path))
        let other = try #require(MountedDevice.number(of: "/proc"))
        #expect(MountedDevice.number(of: second.path) == number && other != number)
        #expect(MountedDevice.number(of: first.path + "/missing") == nil)
    }
}
