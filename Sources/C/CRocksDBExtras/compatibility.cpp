#include "compatibility.h"

#include <rocksdb/c.h>
#include <rocksdb/options.h>
#include <rocksdb/version.h>

void rangekeeper_enable_file_deletions(void *database, char **error) {
#if ROCKSDB_MAJOR >= 9
    rocksdb_enable_file_deletions(static_cast<rocksdb_t *>(database), error);
#else
    rocksdb_enable_file_deletions(static_cast<rocksdb_t *>(database), /*force=*/0, error);
#endif
}

int rangekeeper_table_format(void) {
    return ROCKSDB_MAJOR * 100 + ROCKSDB_MINOR >= 806 ? 6 : 5;
}

void rangekeeper_ignore_options_file_errors(void *options) {
    // A `rocksdb_options_t` begins with the options that it wraps.
    static_cast<rocksdb::Options *>(options)->fail_if_options_file_error = false;
}
