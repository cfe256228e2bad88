#include "table_files.h"

#include <rocksdb/convenience.h>
#include <rocksdb/env.h>
#include <rocksdb/options.h>

#include <cstring>

// What the C interface hands out begins with what it wraps.

void rangekeeper_write_with(void *files, const void *options) {
    *static_cast<rocksdb::EnvOptions *>(files) =
        rocksdb::EnvOptions(*static_cast<const rocksdb::Options *>(options));
}

void rangekeeper_ingest_unchanged(void *ingestion) {
    static_cast<rocksdb::IngestExternalFileOptions *>(ingestion)->write_global_seqno = false;
}

void rangekeeper_delete_files_in_range(void *database, const char *from, size_t from_count,
                                       const char *to, size_t to_count, char **error) {
    rocksdb::DB *tree = *static_cast<rocksdb::DB **>(database);
    const rocksdb::Slice start(from, from_count), end(to, to_count);
    const rocksdb::Status status =
        rocksdb::DeleteFilesInRange(tree, tree->DefaultColumnFamily(), &start, &end, false);
    if (!status.ok()) *error = strdup(status.ToString().c_str());
}
