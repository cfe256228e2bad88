// What RocksDB's C interface lacks for table files that are written apart from a database and then added to it.
#ifndef RANGEKEEPER_TABLE_FILES_H
#define RANGEKEEPER_TABLE_FILES_H

#include <stddef.h>
#include <stdint.h>

#ifdef __cplusplus
extern "C" {
#endif

/// Makes `files`, a `rocksdb_envoptions_t`, write as a database does that is opened with `options`, a
/// `rocksdb_options_t`.
void rangekeeper_write_with(void *files, const void *options);

/// Makes a database that is opened with `options`, a `rocksdb_options_t`, record the checksum of each new table file in
/// its manifest. A database that is opened without this ignores the checksums.
void rangekeeper_record_file_checksums(void *options);

/// As `rocksdb_sstfilewriter_finish`, but returns the checksum of the bytes that were handed to the file system.
/// `writer` is a `rocksdb_sstfilewriter_t` whose options record checksums.
uint64_t rangekeeper_finish_table(void *writer, char **error);

/// Moves a finished file into `database`, a `rocksdb_t`. The file stays as it was synced: its place in the order of
/// changes is in the manifest alone, with `checksum`.
void rangekeeper_ingest_table(void *database, const char *path, uint64_t checksum,
                              int hides_from_snapshots, char **error);

/// As `rocksdb_delete_file_in_range`, but `to` is not part of the range. `database` is a `rocksdb_t`.
void rangekeeper_delete_files_in_range(void *database, const char *from, size_t from_count,
                                       const char *to, size_t to_count, char **error);

/// Enables `rangekeeper_split_table` for a database that is opened with `options`, a `rocksdb_options_t`.
void rangekeeper_allow_table_splits(void *options);

/// Makes table files list the ranges that they delete, so that scans elsewhere keep their fast path.
void rangekeeper_record_deleted_ranges(void *options);

/// Rewrites the file of the last level that spans `key` as two files, on the calling thread. Does nothing if it is
/// larger than `bytes_max`, or is being compacted. `database` is a `rocksdb_t`.
void rangekeeper_split_table(void *database, const char *key, size_t key_count, uint64_t bytes_max);

#ifdef __cplusplus
}
#endif

#endif
