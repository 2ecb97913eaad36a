package guest

import "unsafe"

//go:wasmimport mesh_job_v1 progress
func progress(done, total uint64, text unsafe.Pointer, n uint32)

//go:wasmimport mesh_job_v1 log
func log(level Level, text unsafe.Pointer, n uint32)

//go:wasmimport mesh_job_v1 metric
func metric(name unsafe.Pointer, n uint32, value float64)

//go:wasmimport mesh_job_v1 checkpoint
func checkpoint(p unsafe.Pointer, n uint32)

//go:wasmimport mesh_job_v1 restore
func restore(p unsafe.Pointer, n uint32) uint32

//go:wasmimport mesh_job_v1 preempt_notice
func preemptNotice() int64

//go:wasmimport mesh_job_v1 next_request
func nextRequest(p unsafe.Pointer, n uint32) int32

//go:wasmimport mesh_job_v1 respond
func respond(p unsafe.Pointer, n uint32)

//go:wasmimport mesh_job_v1 read_request
func readRequest(off uint32, p unsafe.Pointer, n uint32) uint32

//go:wasmimport mesh_job_v1 write_reply
func writeReply(p unsafe.Pointer, n uint32) uint32

//go:wasmimport mesh_gpu_v1 write_from_request
func writeFromRequest(b uint32, off uint64, from, n uint32) uint32

//go:wasmimport mesh_gpu_v1 read_to_reply
func readToReply(b uint32, off uint64, n uint32) uint32

//go:wasmimport mesh_gpu_v1 alloc
func alloc(size uint64) uint32

//go:wasmimport mesh_gpu_v1 free
func free(b uint32)

//go:wasmimport mesh_gpu_v1 write
func write(b uint32, off uint64, p unsafe.Pointer, n uint32) uint32

//go:wasmimport mesh_gpu_v1 read
func read(b uint32, off uint64, p unsafe.Pointer, n uint32) uint32

//go:wasmimport mesh_gpu_v1 submit
func submit(cmds unsafe.Pointer, n uint32) uint64

//go:wasmimport mesh_gpu_v1 wait
func wait(event uint64) uint32

//go:wasmimport mesh_gpu_v1 last_error
func lastError(p unsafe.Pointer, n uint32) uint32

//go:wasmimport mesh_gpu_v1 info
func info(p unsafe.Pointer, n uint32) uint32

//go:wasmimport mesh_gpu_v1 buffer_from_input
func bufferFromInput(path unsafe.Pointer, n uint32, off, size uint64) uint32

//go:wasmimport mesh_gpu_v1 device_count
func deviceCount() uint32

//go:wasmimport mesh_gpu_v1 set_device
func setDevice(index uint32) uint32

//go:wasmimport mesh_gpu_v1 launch
func launch(cmds unsafe.Pointer, n, times uint32) uint32
