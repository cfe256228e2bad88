// Lists the headers, so that adding one invalidates the cached module in an incremental build.
#pragma once
#include "block_cache.h"
#include "compatibility.h"
#include "paced_files.h"
#include "patient_files.h"
#include "table_check.h"
#include "table_files.h"
#include "whole_scan.h"
