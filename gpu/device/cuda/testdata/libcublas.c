// This is a fake cuBLAS for the fake driver in libcuda.c. It checks its arguments and computes nothing. Like the real
// one on a GPU before Ampere, it lacks bfloat16.
#include <stdlib.h>

enum { OK, NOT_INITIALIZED, INVALID_VALUE = 7, NOT_SUPPORTED = 15 };
enum { REAL_32F, REAL_16BF = 14 };

int cublasCreate_v2(void ***handle) { return *handle = calloc(1, sizeof(void *)), OK; }
int cublasDestroy_v2(void **handle) { return free(handle), OK; }
int cublasSetStream_v2(void **handle, void *stream) { return *handle = stream, OK; }

int cublasSgemmEx(void **handle, int ta, int tb, int m, int n, int k, const float *alpha, const void *a, int a_type,
                  int lda, const void *b, int b_type, int ldb, const float *beta, void *c, int c_type, int ldc) {
  if (!*handle) return NOT_INITIALIZED;
  if (ta || tb || !a || !b || !c || lda != m || ldb != k || ldc != m || *alpha != 1 || *beta != 0) return INVALID_VALUE;
  if (a_type != b_type || c_type != REAL_32F) return INVALID_VALUE;
  return a_type == REAL_32F ? OK : a_type == REAL_16BF ? NOT_SUPPORTED : INVALID_VALUE;
}
