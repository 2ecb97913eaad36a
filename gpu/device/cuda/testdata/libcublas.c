// This is a fake cuBLAS for the fake driver in libcuda.c, where device memory is host memory and a stream starts with
// the function that finishes its work. With -DWRONG it ignores the batch stride of A and the last term. With
// -DFAULTS every GEMM fails.
#ifdef INTERPRETER // The PTX interpreter has no work to wait for.
#define FINISH(stream) 0
#else
#define FINISH(stream) (*(int (**)(void *))(stream))(stream)
#endif
#include <stdlib.h>

enum { OK, NOT_INITIALIZED, EXECUTION_FAILED = 13 };

int cublasCreate_v2(void ***handle) { return *handle = calloc(1, sizeof(void *)), OK; }
int cublasDestroy_v2(void **handle) { return free(handle), OK; }
int cublasSetStream_v2(void **handle, void *stream) { return *handle = stream, OK; }

int cublasSgemmStridedBatched(void **handle, int ta, int tb, int m, int n, int k, const float *alpha, const float *a, int lda,
                              long long batch_a, const float *b, int ldb, long long batch_b, const float *beta, float *c, int ldc,
                              long long batch_c, int batches) {
  if (!*handle || FINISH(*handle)) return NOT_INITIALIZED;
#ifdef FAULTS
  return EXECUTION_FAILED;
#endif
#ifdef WRONG
  batch_a = 0, k--;
#endif
  for (int l = 0; l < batches; l++, a += batch_a, b += batch_b, c += batch_c)
    for (int j = 0; j < n; j++)
      for (int i = 0; i < m; i++) {
        double sum = 0;
        for (int x = 0; x < k; x++) sum += (double)a[ta ? x + (long long)i * lda : i + (long long)x * lda] * b[tb ? j + (long long)x * ldb : x + (long long)j * ldb];
        float *to = &c[i + (long long)j * ldc];
        *to = *alpha * sum + (*beta ? *beta * *to : 0);
      }
  return OK;
}
