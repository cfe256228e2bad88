// How RocksDB is set up.

import CRocksDB
import CRocksDBExtras
import KVBase

extension LSMStore {
    static func open(
        _ path: String, _ settings: OpaquePointer
    ) throws(DatabaseError) -> OpaquePointer {
        // A RocksDB built without LZ4 refuses to open with it.
        rocksdb_options_set_compression(settings, Int32(rocksdb_lz4_compression))
        do throws(DatabaseError) {
            return try openDatabase(path, settings)
        } catch  where error.message.contains("not linked") {
            rocksdb_options_set_compression(settings, Int32(rocksdb_no_compression))
            return try openDatabase(path, settings)
        }
    }

    private static func openDatabase(
        _ path: String, _ settings: OpaquePointer
    ) throws(DatabaseError) -> OpaquePointer {
        let database = try checked("open", path) { rocksdb_open(settings, path, &$0) }
        guard let database else { throw DatabaseError(.storageFailed, "open \(path)") }
        return database
    }

    static func makeSettings(
        _ options: LSMOptions, _ cache: LSMCache, _ patience: OpaquePointer
    ) -> OpaquePointer {
        let settings: OpaquePointer = rocksdb_options_create()
        rangekeeper_patience_use(patience, UnsafeMutableRawPointer(settings))
        rangekeeper_allow_table_splits(UnsafeMutableRawPointer(settings))
        rangekeeper_record_deleted_ranges(UnsafeMutableRawPointer(settings))
        if options.recordsFileChecksums {
            rangekeeper_record_file_checksums(UnsafeMutableRawPointer(settings))
        }
        rangekeeper_ignore_options_file_errors(UnsafeMutableRawPointer(settings))
        rocksdb_options_set_create_if_missing(settings, options.expectExisting ? 0 : 1)
        rocksdb_options_set_paranoid_checks(settings, 1)
        rocksdb_options_set_max_background_jobs(settings, Int32(options.backgroundJobs))
        rocksdb_options_set_max_open_files(settings, Int32(options.openFilesMax))
        rocksdb_options_set_level0_slowdown_writes_trigger(
            settings, Int32(options.levelZeroSlowdownFiles))
        rocksdb_options_set_level0_stop_writes_trigger(
            settings, Int32(options.levelZeroStopFiles))
        rocksdb_options_set_level_compaction_dynamic_level_bytes(settings, 1)
        // Written pages go to the disk steadily, not all at the sync that the log then waits behind.
        rocksdb_options_set_bytes_per_sync(settings, 1 << 20)
        rocksdb_options_set_allow_mmap_reads(settings, 0)
        rocksdb_options_set_allow_mmap_writes(settings, 0)
        rocksdb_options_set_info_log_level(settings, 2)
        rocksdb_options_set_keep_log_file_num(settings, 4)
        rocksdb_options_set_max_log_file_size(settings, 8 << 20)

        // The settings take the table options over; those take the filter policy over.
        let table: OpaquePointer = rocksdb_block_based_options_create()
        defer { rocksdb_block_based_options_destroy(table) }
        rocksdb_block_based_options_set_block_cache(table, cache.handle)
        rocksdb_block_based_options_set_block_size(table, 8 << 10)
        // Index and filter of a file in blocks of 4 KiB. Whole they have about 1 MB, which each
        // look-up reads again once those of all files are more than the cache.
        rocksdb_block_based_options_set_index_type(
            table, Int32(rocksdb_block_based_table_index_type_two_level_index_search))
        rocksdb_block_based_options_set_partition_filters(table, 1)
        // The top-level index grows with key length, and pinning it would exceed the cache's limit.
        rocksdb_block_based_options_set_pin_top_level_index_and_filter(table, 0)
        // Prefix-compress the index, since long keys may differ only at their ends.
        rocksdb_block_based_options_set_index_block_restart_interval(table, 16)
        rocksdb_block_based_options_set_format_version(table, rangekeeper_table_format())
        rocksdb_block_based_options_set_cache_index_and_filter_blocks(table, 1)
        rocksdb_block_based_options_set_pin_l0_filter_and_index_blocks_in_cache(table, 1)
        rocksdb_block_based_options_set_filter_policy(
            table, rocksdb_filterpolicy_create_bloom_full(options.bloomBitsPerKey))
        rocksdb_options_set_block_based_table_factory(settings, table)
        return settings
    }
}
