// Hides the differences between RocksDB 7.8, 8.9 and 9.10.
#ifndef RANGEKEEPER_COMPATIBILITY_H
#define RANGEKEEPER_COMPATIBILITY_H

#ifdef __cplusplus
extern "C" {
#endif

/// Undoes one `rocksdb_disable_file_deletions`, never by force. `database` is a `rocksdb_t`.
void rangekeeper_enable_file_deletions(void *database, char **error);

/// The format of new table files: 6 where the library has it, and otherwise 5. In format 6, a block's checksum depends
/// on its file and offset, so a stale or misplaced block fails when it is read. A library reads all of its formats,
/// whichever it is set to write.
int rangekeeper_table_format(void);

/// Nothing reads RocksDB's OPTIONS file, so failing to write it must not fail the disk, as it would by default since
/// 8.8. `options` is a `rocksdb_options_t`.
void rangekeeper_ignore_options_file_errors(void *options);

#ifdef __cplusplus
}
#endif

#endif
