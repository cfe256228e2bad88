// Which directories are on the same file system.

import Glibc

/// The device number of a whole file system. The number that `stat` returns differs between the subvolumes of Btrfs.
public enum MountedDevice {
    /// Enough for about 20,000 mounts.
    private static let mountsBytesMax = 4 << 20

    /// Returns the number for a directory, which is never 0, or nil if the directory or its mount cannot be found.
    public static func number(of directory: String) -> UInt64? {
        let descriptor = open(directory, O_RDONLY | O_DIRECTORY | O_CLOEXEC)
        guard descriptor >= 0 else { return nil }
        defer { close(descriptor) }
        guard let mount = ProcessFiles.counters("/proc/self/fdinfo/\(descriptor)")["mnt_id:"],
            let mounts = ProcessFiles.content("/proc/self/mountinfo", bytesMax: mountsBytesMax)
        else { return nil }
        return number(ofMount: mount, in: mounts)
    }

    /// `mounts` has the format of /proc/self/mountinfo: `ID PARENT MAJOR:MINOR ...`. A minor number has 20 bits.
    static func number(ofMount mount: UInt64, in mounts: String) -> UInt64? {
        let lines = mounts.split(separator: "\n").lazy.map { $0.split(separator: " ") }
        let fields = lines.first { $0.count > 2 && UInt64($0[0]) == mount }
        let device = fields?[2] ?? ""
        let parts = device.split(separator: ":").compactMap { UInt64($0) }
        return parts.count == 2 ? parts[0] << 20 | parts[1] : nil
    }
}
