// libyaml, imported only by TopologyFile.
#pragma once
#include <yaml.h>
