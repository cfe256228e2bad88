// Reading on other threads than the owner's, while that stands still.

/// The records that an engine has at hand, for one thread. From its making to its end the owner does nothing with the
/// engine but use such readers; checkpoints go on.
public protocol QuickReader: AnyObject {
    /// As `EngineReader.get`, and returns what `body` does. False without a call: only the owner can tell, for the
    /// look-up would be slow, or has failed.
    func get(_ key: UnsafeRawBufferPointer, _ body: (UnsafeRawBufferPointer?) -> Bool) -> Bool
}
