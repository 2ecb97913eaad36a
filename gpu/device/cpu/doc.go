// Package cpu runs kernels on the CPU. It uses plain Go, plus AVX2/FMA, AVX-VNNI, AVX-512 or NEON assembly for the hot
// paths where available.
//
// Results match kernel.Specs bit for bit, on every architecture and for any number of threads. The caller must
// validate commands with a kernel.Checker first. A Backend is safe for concurrent use, but launches that share
// buffers must not overlap.
//
// Each process tests the assembly kernels before it uses them, and falls back to the next instruction set if one is
// wrong: see instruction_set.go.
//
// A command has up to four sizes, M, N, K and L, whose meaning kernel.Specs gives for each kernel. In an elementwise
// kernel they are the axes of the result, from the outermost to the innermost.
//
// # Matmul paths
//
// The function call.run in run.go dispatches each command. A matmul then takes one of several paths, which depends on
// its shape and on the CPU, but never changes its bits. Plain Go is the fallback of every path.
//
// Gemm, the convolutions and the other floating-point matmuls start at call.multiply in gemm.go, which also has the
// plain Go path:
//
//   - One row of A is a GEMV: gemv_amd64.go, with gemv_cursor_amd64.go for a column-major B.
//   - Weights that prepack.go has rearranged into panels go to gemm_prepacked_amd64.go.
//   - With AVX-512, large matmuls and those of attention go to gemm_tiled_amd64.go.
//   - With AVX-512, a few rows and a column-major B go to gemm_few_rows_amd64.go.
//   - Other shapes are divided into tasks by gemm_amd64.go. A task packs blocks of B, and runs the microkernels
//     through gemm_direct_amd64.go.
//   - On arm64, gemm_arm64.go has both the GEMV and the tasks.
//
// GemmGGUF starts at call.gemmWeights in gemm_gguf.go, which also has the plain Go path. On arm64 it continues in
// gemm_gguf_arm64.go. On amd64, call.gemmWeightsSIMD in gemm_gguf_amd64.go chooses among four paths:
//
//   - Single sums of up to 24 rows read quantized weights without unpacking them: gemm_strip_amd64.go.
//   - Other single sums, as in prefill, unpack the weights into panels once: call.weightTiles.
//   - Sums in lanes of several rows with 16-bit weights use AVX-512, if there is any: gemm_band_amd64.go.
//   - Other sums in lanes are dot products with the stored blocks: call.weightDots.
//
// The remaining matmuls have one path each:
//
//   - GemmGGUFBack dequantizes tiles of the weights and passes them to call.multiply: gemm_gguf_back.go.
//   - GemmRotated and GemmHalf quantize both operands into panels, and multiply those in gemm_scaled.go.
//     Their guard, in gemm_guard.go, leaves some rows and columns to gemm_coarse.go.
//   - SDPA and SDPABack give each thread a tile, whose matmuls it passes to call.multiply: sdpa.go.
//   - GemmGrouped and GemmExperts run one of the matmuls above for each run of rows with the same matrix: experts.go.
//   - GemmQ8, GemmQ4 and GemmI8 are in gemm_int8.go, and GemmAffine is in gemm_affine.go. The SIMD code of all four is
//     in gemm_int8_amd64.go, and that for arm64 in gemm_arm64.go.
//
// The generator in the directory asm writes the assembly files and their declarations, such as vector_amd64.go and
// formats_amd64.go. Its sources are divided by job, so change those and run go generate.
package cpu
