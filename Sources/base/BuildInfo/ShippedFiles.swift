// Locates the files that are installed with the programs.

import Glibc

public enum ShippedFiles {
    /// The directory of the running program; nil if `/proc/self/exe` cannot be resolved.
    public static var binaries: String? {
        guard let program = realpath("/proc/self/exe", nil) else { return nil }
        defer { free(program) }
        let path = String(cString: program)
        return path.lastIndex(of: "/").map { String(path[..<$0]) }
    }

    /// Looks for the relative `paths` in the directory `binaries` and then in each of its ancestors, and returns the
    /// first readable match, or nil. This finds files under `/usr` for programs in `/usr/bin`, and in the source tree
    /// for programs built there.
    public static func find(_ paths: [String], near binaries: String) -> String? {
        var folder = binaries[...]
        while let slash = folder.lastIndex(of: "/") {
            for location in paths where access("\(folder)/\(location)", R_OK) == 0 {
                return "\(folder)/\(location)"
            }
            folder = folder[..<slash]
        }
        return nil
    }

    public static func runbooks(near binaries: String) -> String? {
        find(["share/rangekeeper/Runbooks", "Runbooks"], near: binaries)
    }
}
