// Rate limiting of scrub I/O.

import KVBase

/// Called before and after each scrub read, on the scrubbing thread.
public protocol ScrubRateLimiter: AnyObject, Sendable {
    /// Waits as long as it takes. False: the check is to end.
    func willRead(_ bytes: Int) -> Bool
    func didRead(_ bytes: Int)
}
