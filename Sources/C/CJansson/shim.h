// Jansson, imported only by JSONReader.
#pragma once
#include <jansson.h>
