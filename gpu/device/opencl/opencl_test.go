package opencl

import (
	"encoding/binary"
	"errors"
	"strings"
	"testing"

	"idlemesh/gpu/device/internal/dl"
)

func TestMissingDriver(t *testing.T) {
	if _, err := loadDriver("no-such-library"); !errors.Is(err, ErrNoDevice) {
		t.Errorf("a missing library: %v", err)
	}
	_, err := bind("old", func(name string) dl.Func {
		if name == "clEnqueueFillBuffer" {
			return 0
		}
		return 1
	})
	if !errors.Is(err, ErrNoDevice) || !strings.Contains(err.Error(), "clEnqueueFillBuffer") {
		t.Errorf("a library of OpenCL 1.1: %v", err)
	}
}

func TestDescribe(t *testing.T) {
	type properties = map[uintptr]any
	base := properties{deviceName: "Test GPU\x00", deviceVersion: "OpenCL 3.0 test", deviceType: typeGPU,
		deviceAvailable: 1, deviceCompilerAvailable: 1, deviceAddressBits: 64, deviceEndianLittle: 1,
		deviceSingleFPConfig: fpInfNaN | fpRoundToNearest, deviceMaxWorkGroupSize: 1024, deviceMaxWorkItemSizes: 1024,
		deviceGlobalMemSize: 8 << 30, deviceMaxMemAllocSize: 8 << 30}
	for name, tc := range map[string]struct {
		changed     properties
		gpu         bool
		gib         uint64
		unsupported string
	}{
		"a GPU keeps a reserve":       {nil, true, 7, ""},
		"a limit per buffer":          {properties{deviceMaxMemAllocSize: 2 << 30}, true, 7, ""},
		"no limit per buffer":         {properties{deviceMaxMemAllocSize: 0}, true, 7, "how large"},
		"a CPU":                       {properties{deviceType: typeCPU}, false, 7, ""},
		"an emulator with every type": {properties{deviceType: 0xf}, false, 7, ""},
		"a software renderer":         {properties{deviceName: "zink (llvmpipe)"}, false, 7, ""},
		"an old version":              {properties{deviceVersion: "OpenCL 1.1 Mesa"}, true, 7, "OpenCL 1.2"},
		"tiny work-groups":            {properties{deviceMaxWorkItemSizes: 1}, true, 7, "work-groups have 1"},
		"32-bit addresses":            {properties{deviceAddressBits: 32}, true, 7, "64-bit"},
		"no compiler":                 {properties{deviceCompilerAvailable: 0}, true, 7, "compiler"},
	} {
		d := describe("test", func(property uintptr) []byte {
			v, ok := tc.changed[property]
			if !ok {
				v = base[property]
			}
			if n, ok := v.(int); ok {
				return binary.LittleEndian.AppendUint64(nil, uint64(n))
			}
			s, _ := v.(string)
			return []byte(s)
		})
		if d.GPU != tc.gpu || d.VRAM != tc.gib<<30 || !strings.Contains(d.Unsupported, tc.unsupported) ||
			(d.Unsupported == "") != (tc.unsupported == "") {
			t.Errorf("%s: %+v", name, d)
		}
		if info := (&Backend{device: d}).Info(); info.Simulated == tc.gpu || info.OnCPU() {
			t.Errorf("%s is sold as %+v", name, info)
		}
	}
}
