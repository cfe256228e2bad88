// Which ranges a table file deletes, kept as a property of the file. Other versions ignore the property.
#ifndef RANGEKEEPER_DELETED_RANGES_H
#define RANGEKEEPER_DELETED_RANGES_H

#include <rocksdb/table_properties.h>

/// False only if no range deletion of the file reaches into `from` up to, but excluding, `to` (null: no end).
bool rangekeeper_may_delete_in(const rocksdb::TableProperties &table, const rocksdb::Slice &from,
                               const rocksdb::Slice *to);

#endif
