package opencl

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"unsafe"

	"idlemesh/gpu/device/internal/simt"
)

// A Device describes an OpenCL device.
type Device struct {
	Name        string
	Description string // name, platform and driver version
	GPU         bool   // false for a CPU or an emulator
	VRAM        uint64 // bytes that buffers may use
	// Unsupported says why the kernels cannot run on the device. It is empty if they can.
	Unsupported string

	platform, id uintptr
	maxObject    uint64 // bytes in one memory object, a multiple of 4
	maxGroup     uint64 // threads per work-group
	exactDivide  bool   // the compiler can round division and square roots correctly
	hasDoubles   bool
	fastKernels  bool // Tests set this to run the portable twins of the fast CUDA kernels under other implementations.

	lackedForOwnKernels string // empty if the device can run them
}

// Devices lists the devices of all installed drivers. The list is not empty unless there is an error.
func Devices() ([]Device, error) {
	cl, err := loadDriver(libraries()...)
	if err != nil {
		return nil, err
	}
	return cl.devices()
}

func (cl *driver) devices() (all []Device, err error) {
	var platforms, ids [64]uintptr
	var n uint32
	if call(cl.getPlatformIDs, uintptr(len(platforms)), uintptr(unsafe.Pointer(&platforms)),
		uintptr(unsafe.Pointer(&n))) != success {
		return nil, fmt.Errorf("%w: no driver is installed", ErrNoDevice)
	}
	for _, platform := range platforms[:min(int(n), len(platforms))] {
		if call(cl.getDeviceIDs, platform, typeAll, uintptr(len(ids)), uintptr(unsafe.Pointer(&ids)),
			uintptr(unsafe.Pointer(&n))) != success {
			continue // A driver reports an error if it finds no hardware.
		}
		for _, id := range ids[:min(int(n), len(ids))] {
			d := describe(text(query(cl.getPlatformInfo, platform, platformName)),
				func(property uintptr) []byte { return query(cl.getDeviceInfo, id, property) })
			d.platform, d.id = platform, id
			all = append(all, d)
		}
	}
	if len(all) == 0 {
		return nil, fmt.Errorf("%w: the installed drivers found none", ErrNoDevice)
	}
	return all, nil
}

// softwareRenderer matches the names of CPU implementations of graphics APIs, which an OpenCL layer may call GPUs.
var softwareRenderer = regexp.MustCompile(`(?i)llvmpipe|softpipe|swiftshader|basic render driver`)

// describe interprets a device's properties.
func describe(platform string, get func(property uintptr) []byte) Device {
	// AMD's drivers name a device after its architecture, such as gfx1100. Other drivers have no board name.
	d := Device{Name: cmp.Or(text(get(deviceBoardNameAMD)), text(get(deviceName)))}
	version, fp := text(get(deviceVersion)), number(get(deviceSingleFPConfig))
	d.Description = fmt.Sprintf("%s, %s, driver %s", d.Name, platform, text(get(driverVersion)))
	d.GPU = number(get(deviceType))&(typeCPU|typeGPU) == typeGPU && !softwareRenderer.MatchString(d.Name)
	d.VRAM = simt.UsableMemory(number(get(deviceGlobalMemSize)))
	d.maxObject = number(get(deviceMaxMemAllocSize)) &^ 3
	d.maxGroup = min(number(get(deviceMaxWorkGroupSize)), number(get(deviceMaxWorkItemSizes)))
	d.exactDivide = fp&fpCorrectDivideAndSqrt != 0
	d.hasDoubles = slices.Contains(strings.Fields(text(get(deviceExtensions))), "cl_khr_fp64")
	d.lackedForOwnKernels = lackedForOwnKernels(text(get(deviceExtensions)), fp)
	var major, minor int
	_, _ = fmt.Sscanf(version, "OpenCL %d.%d", &major, &minor) // A malformed version counts as too old.
	switch {
	case number(get(deviceAvailable)) == 0 || number(get(deviceCompilerAvailable)) == 0:
		d.Unsupported = "the device or its compiler is unavailable"
	case major*10+minor < 12:
		d.Unsupported = fmt.Sprintf("it has %s, and the kernels need OpenCL 1.2", version)
	case number(get(deviceAddressBits)) != 64 || number(get(deviceEndianLittle)) == 0:
		d.Unsupported = "the kernels need 64-bit addresses and little-endian memory"
	case fp&fpInfNaN == 0 || fp&fpRoundToNearest == 0:
		d.Unsupported = "the kernels need IEEE 754 rounding, infinities and NaN"
	case d.maxObject == 0:
		d.Unsupported = "the driver does not report how large a buffer may be"
	case d.maxGroup < simt.SmallGroup:
		d.Unsupported = fmt.Sprintf("its work-groups have %d threads, and the kernels need %d",
			d.maxGroup, simt.SmallGroup)
	}
	return d
}
