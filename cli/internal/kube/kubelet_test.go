package kube

import (
	"slices"
	"testing"

	"google.golang.org/protobuf/encoding/protowire"
)

func field(n protowire.Number, parts ...[]byte) []byte {
	return protowire.AppendBytes(protowire.AppendTag(nil, n, protowire.BytesType), slices.Concat(parts...))
}

func podWith(resource, id string) []byte {
	return field(pods,
		field(containers, field(devices, field(resourceName, []byte(resource)), field(deviceIDs, []byte(id)))))
}

func TestIsAllocated(t *testing.T) {
	for device, want := range map[[2]string]bool{
		{"nvidia.com/gpu", "GPU-a"}: true, {"nvidia.com/gpu", "GPU-ab"}: false,
		{"nvidia.com/gpu.shared", "GPU-a::3"}: true, {"nvidia.com/gpu.shared", "GPU-b::3"}: false,
		{"nvidia.com/mig-1g.5gb", "MIG-c"}: true, {"nvidia.com/gpu", "nvidia0"}: true,
		{"example.com/renamed", "GPU-a"}: true, {"nvidia.com/hostdev", "0000:3b:00.1"}: false,
	} {
		if got := isAllocated(podWith(device[0], device[1]), "GPU-a"); got != want {
			t.Errorf("%v: %v", device, got)
		}
	}
}

func FuzzGiven(f *testing.F) {
	f.Add(podWith("nvidia.com/gpu", "GPU-b"))
	f.Fuzz(func(t *testing.T, more []byte) {
		if !isAllocated(append(podWith("nvidia.com/gpu", "GPU-a"), more...), "GPU-a") {
			t.Error("trailing bytes hid an allocated pod")
		}
	})
}
