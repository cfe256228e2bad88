// Rate limiting of scrub I/O.

import KVBase

/// Called before and after each scrub read, on the scrubbing thread.
public protocol ScrubRateLimiter: AnyObject, Sendable {
    /// Blocks until the read is allowed. Returns false if the scrub must end.
    func willRead(_ bytes: Int) -> Bool
    func didRead(_ bytes: Int)
}
