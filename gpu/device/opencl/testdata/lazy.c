// This library stands in front of the OpenCL loader, and makes its driver as lazy as the specification allows. No
// command starts before the host waits, so a transfer touches host memory as late as it may. New buffers hold garbage.
// It serves one command queue at a time.
#define _GNU_SOURCE
#define CL_TARGET_OPENCL_VERSION 120
#include <CL/cl.h>
#include <dlfcn.h>
#include <pthread.h>
#include <stdlib.h>
#include <string.h>

#define REAL(f) ((__typeof__(f) *)dlsym(RTLD_NEXT, #f))

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static cl_context context;
static cl_command_queue queue;
static cl_event gate; // The queue's last barrier waits for this user event.

// advance lets the commands so far run, and holds back all later ones. It returns when the former have finished.
static cl_int advance(void) {
  pthread_mutex_lock(&lock);
  cl_event open = gate, done;
  clEnqueueMarkerWithWaitList(queue, 0, 0, &done);
  gate = clCreateUserEvent(context, 0);
  clEnqueueBarrierWithWaitList(queue, 1, &gate, 0);
  if (open) clSetUserEventStatus(open, CL_COMPLETE), clReleaseEvent(open);
  pthread_mutex_unlock(&lock);
  cl_int e = REAL(clWaitForEvents)(1, &done);
  return clReleaseEvent(done), e;
}

cl_command_queue clCreateCommandQueue(cl_context c, cl_device_id d, cl_command_queue_properties p, cl_int *e) {
  context = c, queue = REAL(clCreateCommandQueue)(c, d, p, e);
  return advance(), queue;
}

cl_int clReleaseCommandQueue(cl_command_queue q) {
  clSetUserEventStatus(gate, CL_COMPLETE), clReleaseEvent(gate), gate = 0;
  return REAL(clFinish)(q), REAL(clReleaseCommandQueue)(q);
}

cl_int clFinish(cl_command_queue q) { return advance(); }

cl_int clWaitForEvents(cl_uint n, const cl_event *events) { return advance(), REAL(clWaitForEvents)(n, events); }

cl_mem clCreateBuffer(cl_context c, cl_mem_flags flags, size_t size, void *host, cl_int *e) {
  void *garbage = memset(malloc(size), 0xa5, size);
  cl_mem m = REAL(clCreateBuffer)(c, flags | CL_MEM_COPY_HOST_PTR, size, garbage, e);
  return free(garbage), m;
}
