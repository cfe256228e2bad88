// Jansson, imported only by ObjectStore: nodes read JSON credentials, and do not link Foundation.
#pragma once
#include <jansson.h>
