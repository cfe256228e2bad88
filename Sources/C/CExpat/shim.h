// Expat, imported only by XMLReader.
#pragma once
#include <expat.h>
