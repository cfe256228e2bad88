// The number of a Redis database on the command line.

import ShardCore

extension Flag {
    static let database = Flag.option(
        "database", "N", "the Redis database, from 0 (default) to 15")
}

extension Invocation {
    /// The value of `--database`.
    func keyDatabase() throws(Failure) -> DatabaseID { try database(string("database") ?? "0") }

    func database(_ text: String, from lowest: Int = 0) throws(Failure) -> DatabaseID {
        guard let number = Int(text), number >= lowest, let database = DatabaseID(number) else {
            throw usage("the database must be a number from \(lowest) to \(DatabaseID.count - 1)")
        }
        return database
    }
}
