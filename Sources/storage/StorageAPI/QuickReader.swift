/// Lets another thread read the records that an engine can find quickly. While it exists, the engine's owner thread
/// uses the engine only through such readers; checkpoints continue.
public protocol QuickReader: AnyObject {
    /// Like `EngineReader.get`, but returns the result of `body`. Returns false without calling it
    /// if the look-up would be slow or has failed, which leaves it to the owner.
    func get(_ key: UnsafeRawBufferPointer, _ body: (UnsafeRawBufferPointer?) -> Bool) -> Bool
}
