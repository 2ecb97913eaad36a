package client_test

import (
	"testing"
	"testing/synctest"

	"idlemesh/gpu/kernel"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/meshtest"
	"idlemesh/mesh/wire"
	"idlemesh/sandbox"
	"idlemesh/sandbox/guest"
)

func TestFeaturesFollowTheModule(t *testing.T) {
	const plain = "\x00asm\x01\x00\x00\x00"
	naming := func(name string) []byte { // The name is that of a custom section.
		return append([]byte(plain+"\x00"), append([]byte{1 + byte(len(name)), byte(len(name))}, name...)...)
	}
	const mapImport = "\x0bmesh_gpu_v1\x03map\x00"
	const builtIn = record.FeatureKernels6 | record.FeatureKernels7
	const chosen = builtIn | record.FeatureOwnKernels | record.FeatureDeviceRequests
	synctest.Test(t, func(t *testing.T) {
		cl := meshtest.New(t, &meshtest.Node{}).FundedClient()
		for name, tc := range map[string]struct {
			request client.Request
			want    record.Features
		}{
			"plain":           {client.Request{Module: []byte(plain)}, builtIn},
			"an old marker":   {client.Request{Module: naming(kernel.VersionVariable + ":needs=6")}, builtIn},
			"own kernels":     {client.Request{Module: naming(mapImport)}, builtIn | record.FeatureOwnKernels},
			"device requests": {client.Request{Module: naming(guest.RequestsVariable)}, builtIn | record.FeatureDeviceRequests},
			"a transcript":    {client.Request{Module: naming(guest.RequestsVariable), Record: true}, builtIn},
		} {
			tc.request.MaxPrice = meshtest.Price
			s, err := cl.Prepare(t.Context(), tc.request)
			if got := s.Job.Value.Requires() & chosen; err != nil || got != tc.want {
				t.Errorf("%s: the job requires %b, want %b: %v", name, got, tc.want, err)
			}
		}
	})
}

func TestAJobGetsGuardedMatmulsUnlessItsRunHasBegunWithout(t *testing.T) {
	const plain = "\x00asm\x01\x00\x00\x00"
	synctest.Test(t, func(t *testing.T) {
		cl := meshtest.New(t, &meshtest.Node{}).FundedClient()
		for _, tc := range []struct {
			argument, granted string
			want              kernel.Version
		}{
			{"-math=exact", "", 7},
			{"-math=f16", "", kernel.GuardedVersion},
			{"-precision=int8", "", kernel.GuardedVersion},
			{"-math=f16", wire.HalfFormat, kernel.GuardedVersion},
			{"-math=f16", wire.Float32Format, kernel.ArrayVersion},
		} {
			r := client.Request{Module: []byte(plain), Args: []string{tc.argument}}
			r.MaxPrice = meshtest.Price
			if tc.granted != "" {
				r.Labels = map[string]string{wire.FormatLabel: tc.granted}
			}
			s, err := cl.Prepare(t.Context(), r)
			if got := sandbox.KernelsOf(s.Job.Value); err != nil || got != tc.want {
				t.Errorf("%+v: the job has version %d: %v", tc, got, err)
			}
		}
	})
}
