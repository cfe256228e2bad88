import Glibc

enum CoreDumps {
    /// Limits the core dumps of this process and its children to the threads' registers and the ELF headers of the
    /// mapped files, which name the function that crashed. Memory holds records, passwords and private keys, and a
    /// dump ends up wherever the system sends it. Unlike `RLIMIT_CORE`, the filter also binds dumps that are piped to a
    /// program; see core(5).
    static func omitMemory() {
        let elfHeaders = "0x10"
        // A kernel without this file writes no core dumps.
        let descriptor = open("/proc/self/coredump_filter", O_WRONLY | O_CLOEXEC)
        guard descriptor >= 0 else { return }
        defer { close(descriptor) }
        _ = write(descriptor, elfHeaders, elfHeaders.utf8.count)
    }
}
