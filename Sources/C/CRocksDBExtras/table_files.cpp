#include "table_files.h"

#include <rocksdb/convenience.h>
#include <rocksdb/db.h>
#include <rocksdb/env.h>
#include <rocksdb/options.h>
#include <rocksdb/sst_file_writer.h>

#include <cstring>
#include <memory>

#include "file_checksum.h"

namespace {

class FileChecksumFactory final : public rocksdb::FileChecksumGenFactory {
  public:
    const char *Name() const override { return "FileChecksumFactory"; }

    std::unique_ptr<rocksdb::FileChecksumGenerator>
    CreateFileChecksumGenerator(const rocksdb::FileChecksumGenContext &) override {
        return std::make_unique<FileChecksum>();
    }
};

}  // namespace

// What the C interface hands out begins with what it wraps.

void rangekeeper_write_with(void *files, const void *options) {
    *static_cast<rocksdb::EnvOptions *>(files) =
        rocksdb::EnvOptions(*static_cast<const rocksdb::Options *>(options));
}

void rangekeeper_record_file_checksums(void *options) {
    static_cast<rocksdb::Options *>(options)->file_checksum_gen_factory =
        std::make_shared<FileChecksumFactory>();
}

uint64_t rangekeeper_finish_table(void *writer, char **error) {
    rocksdb::ExternalSstFileInfo file;
    const rocksdb::Status status = (*static_cast<rocksdb::SstFileWriter **>(writer))->Finish(&file);
    if (!status.ok()) *error = strdup(status.ToString().c_str());
    return FileChecksum::decode(file.file_checksum);
}

void rangekeeper_ingest_table(void *database, const char *path, uint64_t checksum,
                              int hides_from_snapshots, char **error) {
    rocksdb::DB *tree = *static_cast<rocksdb::DB **>(database);
    rocksdb::IngestExternalFileArg file;
    file.column_family = tree->DefaultColumnFamily();
    file.external_files = {path};
    file.files_checksums = {FileChecksum::encode(checksum)};
    file.files_checksum_func_names = {FileChecksum::kName};
    // Verifying would read the whole file back, which is left to the scrub.
    file.options.verify_file_checksum = false;
    file.options.move_files = true;
    file.options.write_global_seqno = false;
    file.options.snapshot_consistency = hides_from_snapshots != 0;
    const rocksdb::Status status = tree->IngestExternalFiles({file});
    if (!status.ok()) *error = strdup(status.ToString().c_str());
}

void rangekeeper_delete_files_in_range(void *database, const char *from, size_t from_count,
                                       const char *to, size_t to_count, char **error) {
    rocksdb::DB *tree = *static_cast<rocksdb::DB **>(database);
    const rocksdb::Slice start(from, from_count), end(to, to_count);
    const rocksdb::Status status =
        rocksdb::DeleteFilesInRange(tree, tree->DefaultColumnFamily(), &start, &end, false);
    if (!status.ok()) *error = strdup(status.ToString().c_str());
}
