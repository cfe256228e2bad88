import Configuration
import EventLoop
import KVBase
import Threads

/// The part of a daemon that runs on its event loop. Only that thread may use it.
public protocol LoopService: AnyObject {
    /// Applies the reloadable settings after they were read again. They may be the same as before.
    func reload(_ settings: Settings)
    /// Begins an orderly stop, which ends with `EventLoop.stop`. It may be called more than once.
    func stop()
    /// Releases everything, after the loop has ended.
    func close()
}

extension DaemonContext {
    /// Starts a thread with an event loop, creates the service on it, and runs the loop until the
    /// daemon stops. Returns once the service exists, or throws the error of `make`.
    public func serve(
        _ make: @escaping @Sendable (EventLoop) throws(DatabaseError) -> any LoopService
    ) throws(DatabaseError) {
        typealias Started = (
            stop: Mailbox<Void>, reload: Mailbox<Void>, progress: LoopProgress, thread: Int?
        )
        let started = Latch<Result<Started, DatabaseError>>()
        let ended = Latch<Void>()
        _ = try NamedThread(name: "loop") {
            do throws(DatabaseError) {
                let loop = try EventLoop()
                let service = try make(loop)
                let stop = loop.makeMailbox(capacity: 4) { (_: [Void]) in service.stop() }
                // A capacity of one suffices, because the handler always reads the newest settings.
                let reload = loop.makeMailbox(capacity: 1) { (_: [Void]) in
                    service.reload(self.settings)
                }
                started.open(.success((stop, reload, loop.progress, ThreadState.currentID())))
                loop.run()
                service.close()
            } catch {
                started.open(.failure(error))
            }
            ended.open(())
        }
        let (stop, reload, progress, thread) = try started.wait().get()
        registerLoop(progress)
        setLoopThread(thread)
        watchOnLoop("loop") { progress.turns }
        onReload { _ = reload.post(()) }
        onStop {
            _ = stop.post(())
            ended.wait()
        }
    }
}
