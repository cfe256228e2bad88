/// Lets another thread read the records that an engine can find quickly. While it exists, the engine's owner thread
/// uses the engine only through such readers; checkpoints continue.
public protocol QuickReader: AnyObject {
    /// Calls `body` with the value of `key`, or with nil if there is none, and returns the result of `body`. Returns
    /// false without calling it if the lookup would be slow or has failed, so that the engine's owner thread must do
    /// the read.
    func get(_ key: UnsafeRawBufferPointer, _ body: (UnsafeRawBufferPointer?) -> Bool) -> Bool
}
