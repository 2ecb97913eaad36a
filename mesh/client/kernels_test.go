package client_test

import (
	"testing"
	"testing/synctest"

	"idlemesh/gpu/kernel"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/meshtest"
	"idlemesh/sandbox/guest"
)

// A module gets the newer kernels only if it declares that it can use them, and every gateway and keeper has them.
func TestKernelVersionFollowsTheModuleAndTheLevel(t *testing.T) {
	const name, plain = kernel.VersionVariable, "\x00asm\x01\x00\x00\x00"
	declaring := append([]byte(plain+"\x00"), 1+byte(len(name)), byte(len(name))) // a custom section
	declaring = append(declaring, name...)
	for _, level := range []record.Level{record.LevelCommerce, record.LevelKernels, record.LevelState} {
		synctest.Test(t, func(t *testing.T) {
			cl := meshtest.NewLayout(t, meshtest.Layout{Keepers: 1, Gateways: 1, Level: level}, &meshtest.Node{}).
				FundedClient()
			version, err := cl.KernelVersion(t.Context(), []byte(name+":needs=6"))
			if err != nil || version > 6 || (version == 6) != (level >= record.LevelKernels) {
				t.Errorf("level %d: a module that needs version 6 gets %d, %v", level, version, err)
			}
			for declares, module := range map[bool][]byte{false: []byte(plain), true: declaring} {
				s, err := cl.Prepare(t.Context(), client.Request{Module: module, MaxPrice: meshtest.Price})
				if err != nil {
					t.Fatal(err)
				}
				got := s.Job.Value.Requires()&record.FeatureKernels6 != 0
				if want := declares && level >= record.LevelKernels; got != want {
					t.Errorf("level %d, declared %v: the job requires version 6: %v", level, declares, got)
				}
				got = s.Job.Value.Requires()&record.FeatureKernels7 != 0
				if want := declares && level >= record.LevelState; got != want {
					t.Errorf("level %d, declared %v: the job requires version 7: %v", level, declares, got)
				}
			}
		})
	}
}

func TestDeviceRequestsFollowTheModuleAndTheLevel(t *testing.T) {
	const name, plain = guest.RequestsVariable, "\x00asm\x01\x00\x00\x00"
	declaring := append([]byte(plain+"\x00"), 1+byte(len(name)), byte(len(name)))
	declaring = append(declaring, name...)
	for _, level := range []record.Level{record.LevelKernels, record.LevelState} {
		synctest.Test(t, func(t *testing.T) {
			cl := meshtest.NewLayout(t, meshtest.Layout{Keepers: 1, Gateways: 1, Level: level}, &meshtest.Node{}).
				FundedClient()
			for i, r := range []client.Request{{Module: declaring}, {Module: declaring, Record: true}, {Module: []byte(plain)}} {
				r.MaxPrice = meshtest.Price
				s, err := cl.Prepare(t.Context(), r)
				if err != nil {
					t.Fatal(err)
				}
				got := s.Job.Value.Requires()&record.FeatureDeviceRequests != 0
				if want := i == 0 && level >= record.LevelState; got != want {
					t.Errorf("level %d, request %d: the job requires device requests: %v", level, i, got)
				}
			}
		})
	}
}
