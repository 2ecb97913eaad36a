// This file includes every kernel, because every NVIDIA GPU has double precision.
#include "fast.cl"
#include "arrays.cl"
