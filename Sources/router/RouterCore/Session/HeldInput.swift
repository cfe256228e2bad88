import KVBase

/// Buffers the input that arrives behind a waiting command. A session normally stops reading while it waits. It keeps
/// reading, into this buffer, if the wait must end when the client disconnects, since only reading reveals a
/// disconnection.
struct HeldInput {
    /// The buffered bytes at which reading stops. If a client has sent more, its disconnection is noticed only when the
    /// wait ends.
    private static let bytesMax = 1 << 20

    /// Whether new input must be buffered here instead of parsed. It stays true until the session has resumed, which
    /// may be later in the turn than the end of its wait.
    var isCollecting = false
    private var bytes: Bytes = []
    private var didFillBuffer = false

    var count: Int { bytes.count }
    var wantsInput: Bool { isCollecting && bytes.count < Self.bytesMax }

    mutating func append(_ input: UnsafeRawBufferPointer, fillsBuffer: Bool) {
        bytes += input
        didFillBuffer = fillsBuffer
    }

    /// Removes and returns all buffered input, as if from one socket read, with the `fillsBuffer` flag of the last
    /// read. Returns nil if there is none.
    mutating func take() -> (bytes: Bytes, fillsBuffer: Bool)? {
        bytes.isEmpty ? nil : (exchange(&bytes, with: []), didFillBuffer)
    }
}

extension DatabaseError {
    static let inputEnded = DatabaseError(
        .overloaded,
        "the connection's input ended while the request waited, so the request was not applied")
}
