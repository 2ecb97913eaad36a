// This file includes the fast kernels after the plain ones. They need work-groups of 256 threads, and operands that
// start at a multiple of 16 bytes. Outside PTX they run on the portable twins in warp.cl.
#include "all.cl"
#include "warp.cl"
#include "fast_weights.cl"
#include "fast_products.cl"
#include "fast_attention.cl"
#include "fast_attention_wide.cl"
#include "fast_attention_back.cl"
#include "fast_integers.cl"
