// The controls of the allocator, which Swift's Glibc module lacks.
#pragma once

#include <malloc.h>
