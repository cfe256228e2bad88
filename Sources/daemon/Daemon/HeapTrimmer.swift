import CMalloc
import Glibc

/// Returns the allocator's free memory to the system.
///
/// glibc keeps what a thread frees in that thread's arena, where no other thread can use it. A low mmap threshold would
/// avoid that, but every frame buffer would then cost two system calls and its page faults. Trimming locks an arena
/// while it works, so a process whose memory is steady never trims.
struct HeapTrimmer {
    /// Blocks of this size go back to the system when they are freed, and so does free memory of this size at the end
    /// of an arena, which trimming does not reach. It exceeds the buffers that a turn allocates. Left alone, glibc
    /// raises the second threshold to 64 MiB for each arena.
    private static let keptBytesMax: Int32 = 16 << 20

    /// The growth after which the heap is trimmed. It bounds the free memory that adds to the process's peak.
    private let growthBytesMax: Int
    /// The least anonymous memory since the last trim.
    private var lowBytes = Int.max

    /// `memoryBytes` is the memory that the process may use.
    init(memoryBytes: UInt64) {
        growthBytesMax = Int(clamping: max(16 << 20, memoryBytes / 32))
        mallopt(M_MMAP_THRESHOLD, Self.keptBytesMax)
        mallopt(M_TRIM_THRESHOLD, Self.keptBytesMax)
    }

    mutating func trim() {
        malloc_trim(0)
        lowBytes = Self.anonymousBytes() ?? .max
    }

    mutating func trimIfGrown() {
        guard let bytes = Self.anonymousBytes() else { return }
        lowBytes = min(lowBytes, bytes)
        if bytes - lowBytes > growthBytesMax { trim() }
    }

    /// The resident memory without mapped files.
    private static func anonymousBytes() -> Int? {
        let pages = ProcessFiles.content("/proc/self/statm")?.split(separator: " ") ?? []
        guard pages.count > 2, let resident = Int(pages[1]), let mapped = Int(pages[2]) else {
            return nil
        }
        return (resident - mapped) * Int(getpagesize())
    }
}
