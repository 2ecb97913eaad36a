package frame

// A Setup configures a worker process for its whole lifetime.
type Setup struct {
	Device string `cbor:"1,keyasint,omitempty"` // device name, as accepted by device.Open
	VRAM   uint64 `cbor:"2,keyasint,omitempty"` // device memory quota in bytes; 0 means all
	Memory uint64 `cbor:"3,keyasint,omitempty"` // process memory limit in bytes; 0 means none
	// Dir holds precompiled modules and is the only directory that the worker may read. Empty means no file access.
	Dir string `cbor:"4,keyasint,omitempty"`
	// Measures is true if the worker will benchmark or check the device instead of serving a tenant.
	Measures bool `cbor:"5,keyasint,omitempty"`
	// Compiles is true if the worker only compiles one module and stores the machine code in Dir. Such a worker never
	// runs a guest.
	Compiles bool `cbor:"6,keyasint,omitempty"`
	// CPUMemory is the memory for device buffers when the device is the CPU, in bytes. It is added to the Memory
	// limit.
	CPUMemory uint64 `cbor:"7,keyasint,omitempty"`
	// More names the further devices of a worker whose runs use several. Each name ends with a newline.
	More string `cbor:"8,keyasint,omitempty"`
	// Lists is true if the worker will only list the devices. It is not confined by Landlock or seccomp, because it
	// has to load every driver.
	Lists bool `cbor:"9,keyasint,omitempty"`
	// JITCache is a directory of the worker's own, in which the CUDA driver keeps compiled kernels.
	JITCache string `cbor:"10,keyasint,omitempty"`
	// Diagnoses makes a worker that checks a GPU fill in Measured.Denied, and keep its context until it is stopped.
	Diagnoses bool `cbor:"11,keyasint,omitempty"`
	// Off names the fast kernels that the worker must not run. Each name ends with a newline.
	Off string `cbor:"20,keyasint,omitempty"`
	// Lockstep has the CPU repeat the first device's kernels. The first that differs is reported as a Fault.
	Lockstep bool `cbor:"21,keyasint,omitempty"`
	// Threads limits the CPU threads of the process. Zero means no limit.
	Threads uint32 `cbor:"22,keyasint,omitempty"`
	// Trusted lets a worker that Compiles use all of its threads, because the module is not a tenant's.
	Trusted bool `cbor:"23,keyasint,omitempty"`
	// SharesMemory says that CPUMemory is the total for all workers. The worker then caches little, and reports what it
	// has allocated.
	SharesMemory bool `cbor:"24,keyasint,omitempty"`
	// Background gives the process the lowest CPU and disk priority, once it has opened its devices.
	Background bool `cbor:"25,keyasint,omitempty"`
	// Isolate is for how many milliseconds the worker runs each command alone, and names its kernel in a Kernel frame.
	Isolate uint32 `cbor:"26,keyasint,omitempty"`
	// Private names the directories that even a worker with a GPU driver must not read. Each name ends with a NUL.
	Private string `cbor:"27,keyasint,omitempty"`
	// Blamed holds the Blame of earlier faults. Each ends with a newline.
	Blamed string `cbor:"28,keyasint,omitempty"`
}

// A Hello describes a worker and its device. The agent never opens a device itself, so it relies on the Hello to
// advertise the device to other nodes.
type Hello struct {
	Device []byte `cbor:"1,keyasint"` // CBOR-encoded kernel.Info
	// Layers lists the sandbox protections that are unavailable on this machine.
	Layers  []string `cbor:"2,keyasint,omitempty"`
	Version string   `cbor:"3,keyasint"` // versions of the software that can affect a run's results
	// Hardware describes the device model. Stored benchmark results are valid only for the same description.
	Hardware string `cbor:"4,keyasint,omitempty"`
	// VRAM is the device memory in bytes that all workers share. Zero means that each worker has its own device
	// memory.
	VRAM uint64 `cbor:"5,keyasint,omitempty"`
	// Context is the device memory in bytes that each worker needs besides its buffers. VRAM leaves room for one.
	Context uint64 `cbor:"6,keyasint,omitempty"`
	// Driver is true if the device is behind a GPU driver, and can therefore fail while the machine keeps running.
	Driver bool `cbor:"7,keyasint,omitempty"`
	// More describes the memory of the devices in Setup.More.
	More []Memory `cbor:"8,keyasint,omitempty"`
	// Exclusive is true if only one worker at a time can use the device. It keeps the device until it exits.
	Exclusive bool `cbor:"9,keyasint,omitempty"`
	// FastKernels identifies the code of the device's fast kernels. It is empty if the device has none.
	FastKernels string `cbor:"10,keyasint,omitempty"`
	// LacksFloat64 is true if the device has no array kernels.
	LacksFloat64 bool `cbor:"11,keyasint,omitempty"`
}

// A Memory holds the fields VRAM, Context and Exclusive of a Hello for another device.
type Memory struct {
	VRAM      uint64 `cbor:"1,keyasint,omitempty"`
	Context   uint64 `cbor:"2,keyasint,omitempty"`
	Exclusive bool   `cbor:"3,keyasint,omitempty"`
}

// A Fault says why a device failed.
type Fault struct {
	Device uint8  `cbor:"1,keyasint,omitempty"` // position among the worker's devices
	Why    string `cbor:"2,keyasint"`
	// Lost says that the driver's context has become unusable, which a faulty kernel can cause. Hung adds that a launch
	// has exceeded its time limit.
	Lost bool `cbor:"3,keyasint,omitempty"`
	Hung bool `cbor:"4,keyasint,omitempty"`
	// Compiler says that the device works, but has failed to compile an own kernel or has compiled it wrongly.
	Compiler bool `cbor:"5,keyasint,omitempty"`
	// Blame adds that only one kernel is affected, and names it together with the way in which it was compiled.
	Blame string `cbor:"6,keyasint,omitempty"`
}

// A Kernel names the fast kernel that a device is about to run alone, or none. If Wrong is set, the kernel has failed
// its trial for that reason instead.
type Kernel struct {
	Device uint8  `cbor:"1,keyasint,omitempty"` // position among the worker's devices
	Name   string `cbor:"2,keyasint,omitempty"`
	Wrong  string `cbor:"3,keyasint,omitempty"`
}

// A Share is the amount of device memory that a worker may hold, in bytes.
type Share struct {
	VRAM   uint64 `cbor:"1,keyasint"`
	Device uint8  `cbor:"2,keyasint,omitempty"` // position among the worker's devices
}

// An Allocated is the device memory that a worker holds.
type Allocated struct {
	Bytes uint64 `cbor:"1,keyasint"`
}

// A Leave is a preemption notice. It says how much longer a run may continue on this node.
type Leave struct {
	Left uint64 `cbor:"1,keyasint"` // milliseconds
}

// A Request carries a service request or its response, of at most Chunk bytes.
type Request struct {
	ID    uint32 `cbor:"1,keyasint"`
	Bytes []byte `cbor:"2,keyasint"`
	// Signature, unless it is empty, follows the request in the run's trace; see sandbox.Request.
	Signature []byte `cbor:"3,keyasint,omitempty"`
}

// A Hold is the body of a frame that pauses or resumes a guest. It also postpones periodic snapshots.
type Hold struct {
	Still     bool `cbor:"1,keyasint,omitempty"` // the guest must pause
	Uploading bool `cbor:"2,keyasint,omitempty"` // the previous snapshot is still being uploaded
	Unsaved   bool `cbor:"3,keyasint,omitempty"` // somebody waits for the next snapshot
}

// A Measure asks the worker to benchmark its device. If Limit is zero, the worker skips the benchmark and checks the
// device if Check is set, or else lists the available backends.
type Measure struct {
	Limit uint32 `cbor:"1,keyasint"` // approximate duration in milliseconds
	Check bool   `cbor:"2,keyasint,omitempty"`
	// Prepare makes a check compile every kernel, which fills the JIT cache.
	Prepare bool `cbor:"4,keyasint,omitempty"`
	// SelfTest asks for a kernel.Report instead. TuneAll then adds the choices of fast kernels, and Limit the ratios.
	SelfTest bool `cbor:"5,keyasint,omitempty"`
	TuneAll  bool `cbor:"6,keyasint,omitempty"`
	// Challenge makes the worker answer Request frames: one with a challenge.Spec, then one for each challenge.Step.
	Challenge bool `cbor:"7,keyasint,omitempty"`
	// Conform runs the conformance suite instead, from the kernel with the index From.
	Conform bool   `cbor:"20,keyasint,omitempty"`
	From    uint32 `cbor:"21,keyasint,omitempty"`
	// Load runs a load test instead, which lasts about as long as Limit.
	Load bool `cbor:"22,keyasint,omitempty"`
	// Short selects the short form of the conformance suite or the load test.
	Short bool `cbor:"23,keyasint,omitempty"`
	// OwnKernels tests the device's compiler of own kernels instead.
	OwnKernels bool `cbor:"24,keyasint,omitempty"`
}

// A Measured reports the progress of a benchmark. Only the final report has the End and Result fields set.
type Measured struct {
	Done   uint32 `cbor:"1,keyasint"`
	Total  uint32 `cbor:"2,keyasint"`
	Name   string `cbor:"3,keyasint,omitempty"` // name of the current step
	End    bool   `cbor:"4,keyasint,omitempty"`
	Result []byte `cbor:"5,keyasint,omitempty"` // CBOR-encoded kernel.Measured or kernel.Report
	Err    string `cbor:"6,keyasint,omitempty"`
	Paths  []Path `cbor:"7,keyasint,omitempty"`
	Free   uint64 `cbor:"8,keyasint,omitempty"` // bytes of device memory that a check found unused; zero if unknown
	// Denied names the system calls that the seccomp filter has refused, separated by commas.
	Denied string `cbor:"9,keyasint,omitempty"`
	// Fast says that Name is a fast path, and Case is the conformance case that is about to run.
	Fast bool   `cbor:"20,keyasint,omitempty"`
	Case string `cbor:"21,keyasint,omitempty"`
	// Verdict is set, and nothing else, when a kernel's conformance cases have run.
	Verdict *Verdict `cbor:"22,keyasint,omitempty"`
	Load    Load     `cbor:"23,keyasint,omitzero"` // result of a load test
	// Lacks says why the device cannot run own kernels, although nothing is wrong with it.
	Lacks string `cbor:"24,keyasint,omitempty"`
}

// A Verdict is the result of one kernel's conformance cases.
type Verdict struct {
	Kernel string `cbor:"1,keyasint" json:"kernel"`
	Fast   bool   `cbor:"2,keyasint,omitempty" json:"fast"` // the kernel is a fast path
	Cases  int    `cbor:"3,keyasint,omitempty" json:"cases"`
	Failed int    `cbor:"4,keyasint,omitempty" json:"failed"`
	// Case is the first case that failed, and Why says how.
	Case string `cbor:"5,keyasint,omitempty" json:"case,omitempty"`
	Why  string `cbor:"6,keyasint,omitempty" json:"why,omitempty"`
	// Unavailable says why the device lacks a fast path, whose cases did not run.
	Unavailable string `cbor:"7,keyasint,omitempty" json:"unavailable,omitempty"`
}

// A Load describes a load test that has passed.
type Load struct {
	Filled uint64 `cbor:"1,keyasint"` // bytes of device memory that were written and read back
	Rounds int    `cbor:"2,keyasint"` // number of times that a matmul gave the bits of its first round
}

// A Path describes a compute backend that could run kernels on this machine.
type Path struct {
	Device string `cbor:"1,keyasint"`
	Opens  bool   `cbor:"2,keyasint,omitempty"`
	Why    string `cbor:"3,keyasint,omitempty"`
	UUID   string `cbor:"4,keyasint,omitempty"` // set only for an NVIDIA GPU
	Denied string `cbor:"5,keyasint,omitempty"` // Measured.Denied of the GPU's check
}

// A Read asks the agent for part of a blob. The agent replies with a Data frame that has the same ID.
type Read struct {
	ID     uint32 `cbor:"1,keyasint"`
	Blob   string `cbor:"2,keyasint"`
	Offset int64  `cbor:"3,keyasint"`
	N      uint32 `cbor:"4,keyasint"`
	// Spilled asks for a whole page of a Spill instead of a blob. Offset is then its slot times Page.
	Spilled bool `cbor:"5,keyasint,omitempty"`
}

// A Spill replaces the page in one of a run's slots. No bytes free the slot.
type Spill struct {
	Slot  uint32 `cbor:"1,keyasint"`
	Bytes []byte `cbor:"2,keyasint,omitempty"`
}

// Data carries part of a blob. If it holds fewer bytes than were requested, the end of the blob was reached.
type Data struct {
	ID    uint32 `cbor:"1,keyasint"`
	Bytes []byte `cbor:"2,keyasint"`
	Err   string `cbor:"3,keyasint,omitempty"`
}

// A Write appends bytes to an output, and closes the output if End is set.
type Write struct {
	Name  string `cbor:"1,keyasint"`
	Bytes []byte `cbor:"2,keyasint,omitempty"`
	End   bool   `cbor:"3,keyasint,omitempty"`
}

// A Credit allows a run to send N more bytes.
type Credit struct {
	N uint32 `cbor:"1,keyasint"`
}
