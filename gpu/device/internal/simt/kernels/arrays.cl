// This file includes the array kernels, which follow those of all.cl. Only they need a device that has double precision.
#pragma OPENCL EXTENSION cl_khr_fp64 : enable
#include "array_functions.cl"
#include "array_values.cl"
#include "array_map.cl"
#include "array_axes.cl"
#include "array_sort.cl"
#include "array_products.cl"
#include "array_fft.cl"
#include "array_factors.cl"
