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

/// A file that is added with `ingestion`, a `rocksdb_ingestexternalfileoptions_t`, stays as it was synced: its place in
/// the order of changes is in the manifest alone.
void rangekeeper_ingest_unchanged(void *ingestion);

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
