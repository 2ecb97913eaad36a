// Runs a kernel of twins.cl, writes its rows, and prints the CPU seconds that it took:
//
//   host c|opencl SOURCE NAME ITEMS SIZE ROW_BYTES INPUT OUTPUT
#define CL_TARGET_OPENCL_VERSION 120
#include <CL/cl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include "../twins.cl"

#define REQUIRE(condition) \
  if (!(condition)) fprintf(stderr, "failed: %s\n", #condition), exit(1)

static char *read_file(const char *path, size_t *size) {
  FILE *file = fopen(path, "rb");
  REQUIRE(file && fseek(file, 0, SEEK_END) == 0);
  *size = ftell(file);
  rewind(file);
  char *data = calloc(*size + 1, 1);
  REQUIRE(fread(data, 1, *size, file) == *size);
  return data;
}

typedef struct {
  const char *name;
  size_t items, in_bytes, row_bytes;
  int size;
  void *in, *rows;
} Call;

static clock_t run_c(Call c) {
  clock_t start = clock();
#define RUN(kernel) \
  if (strcmp(c.name, #kernel) == 0) \
    for (size_t item = 0; item < c.items; item++) kernel(c.rows, c.in, c.size, item)
  RUN(mandelbrot);
  RUN(smith);
  RUN(search);
  RUN(ode);
  RUN(lennardJones);
  return clock() - start;
}

static clock_t run_opencl(Call c, const char *source) {
  cl_platform_id platform;
  cl_device_id device;
  REQUIRE(clGetPlatformIDs(1, &platform, NULL) == 0);
  REQUIRE(clGetDeviceIDs(platform, CL_DEVICE_TYPE_ALL, 1, &device, NULL) == 0);
  cl_context context = clCreateContext(NULL, 1, &device, NULL, NULL, NULL);
  cl_command_queue queue = clCreateCommandQueue(context, device, 0, NULL);
  cl_program program = clCreateProgramWithSource(context, 1, &source, NULL, NULL);
  REQUIRE(clBuildProgram(program, 1, &device, "-cl-fp32-correctly-rounded-divide-sqrt", NULL, NULL) == 0);
  cl_kernel kernel = clCreateKernel(program, c.name, NULL);
  cl_mem rows = clCreateBuffer(context, CL_MEM_WRITE_ONLY, c.items * c.row_bytes, NULL, NULL);
  cl_mem in = clCreateBuffer(context, CL_MEM_READ_ONLY | CL_MEM_COPY_HOST_PTR, c.in_bytes, c.in, NULL);
  REQUIRE(clSetKernelArg(kernel, 0, sizeof rows, &rows) == 0 && clSetKernelArg(kernel, 1, sizeof in, &in) == 0);
  clock_t start = 0;
  // The first launch has the size 1. It makes the driver finish compiling, and is not timed.
  for (int timed = 0; timed < 2; timed++) {
    int size = timed ? c.size : 1;
    start = clock();
    REQUIRE(clSetKernelArg(kernel, 2, sizeof size, &size) == 0);
    REQUIRE(clEnqueueNDRangeKernel(queue, kernel, 1, NULL, &c.items, &(size_t){64}, 0, NULL, NULL) == 0);
    REQUIRE(clFinish(queue) == 0);
  }
  clock_t spent = clock() - start;
  REQUIRE(clEnqueueReadBuffer(queue, rows, CL_TRUE, 0, c.items * c.row_bytes, c.rows, 0, NULL, NULL) == 0);
  return spent;
}

int main(int count, char **args) {
  REQUIRE(count == 9);
  Call c = {.name = args[3], .items = atol(args[4]), .size = atoi(args[5]), .row_bytes = atol(args[6])};
  c.in = read_file(args[7], &c.in_bytes);
  c.rows = calloc(c.items, c.row_bytes);
  size_t unused;
  clock_t spent = strcmp(args[1], "c") == 0 ? run_c(c) : run_opencl(c, read_file(args[2], &unused));
  FILE *out = fopen(args[8], "wb");
  REQUIRE(out && fwrite(c.rows, c.row_bytes, c.items, out) == c.items && fclose(out) == 0);
  printf("%f\n", (double)spent / CLOCKS_PER_SEC);
}
