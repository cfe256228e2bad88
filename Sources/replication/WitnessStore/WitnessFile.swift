import Checksum
import EventLoop
import KVBase
import ReplicatedLog
import ReplicationCore
import Threads

/// Keeps a `Witness` in the file `witness` of a data directory. The file holds the CRC32C of its remaining bytes, an
/// encoding version and the witness's memory. Confined to the event loop.
public final class WitnessFile {
    /// The time between writes. A rollback by less than this goes unnoticed if all witnesses restart too.
    public static let saveInterval = Nanoseconds.seconds(2)
    private static let encoding: UInt8 = 1
    private static let bytesMax = 64 << 20

    public var witness: Witness
    /// Why the file could not be read at startup. The witness then starts without a memory.
    public private(set) var readError: DatabaseError?
    private let path: String
    private let jobs: BackgroundJobs
    private var saved = Witness.Memory()
    private var isSaving = false

    /// Reads the file, blocking.
    public init(directory: String, loop: EventLoop) {
        (path, jobs) = (directory + "/witness", BackgroundJobs(loop))
        witness = Witness(incarnation: Host.randomSeed())
        do throws(DatabaseError) {
            guard let bytes = try DurableFile.read(path, bytesMax: Self.bytesMax) else { return }
            saved = try Self.decode(bytes)
            witness.memory = saved
        } catch {
            readError = DatabaseError(.damaged, "\(path): \(error.message)")
        }
    }

    /// Writes the memory in the background if it has changed. The next call repeats a write that failed.
    public func save() {
        guard !isSaving, witness.memory != saved else { return }
        isSaving = true
        let (memory, path) = (witness.memory, path)
        jobs.run("witness") { () throws(DatabaseError) in
            try Self.write(memory, to: path)
        } _: { [unowned self] result in
            isSaving = false
            if case .success = result { saved = memory }
        }
    }

    /// Writes the memory before it returns. Call it after a rollback was detected, since the next statement makes the
    /// other witnesses forget their evidence.
    public func saveNow() throws(DatabaseError) {
        // A background write of an older memory must not come last.
        jobs.close()
        isSaving = false
        guard witness.memory != saved else { return }
        try Self.write(witness.memory, to: path)
        saved = witness.memory
    }

    /// Waits for a running write, and starts no other.
    public func close() { jobs.close() }

    private static func write(_ memory: Witness.Memory, to path: String) throws(DatabaseError) {
        var writer = ByteWriter()
        writer.write(UInt32(0))
        writer.write(encoding)
        memory.encode(into: &writer)
        let sum = checksum(of: writer.bytes)
        writer.patch(sum, at: 0)
        try DurableFile.replace(path, with: writer.bytes, bytesMax: bytesMax)
    }

    private static func decode(_ bytes: Bytes) throws(DatabaseError) -> Witness.Memory {
        try ByteReader.decode(bytes) { (reader) throws(DatabaseError) in
            guard try reader.readUInt32() == checksum(of: bytes), try reader.readUInt8() == encoding
            else { throw DatabaseError(.damaged, "wrong checksum or encoding version") }
            return try Witness.Memory(from: &reader)
        }
    }

    private static func checksum(of file: Bytes) -> UInt32 {
        file.withUnsafeBytes { crc32c(UnsafeRawBufferPointer(rebasing: $0.dropFirst(4))) }
    }
}
