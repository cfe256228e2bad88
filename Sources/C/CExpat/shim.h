// Expat, imported only by ObjectStore.
#pragma once
#include <expat.h>
