package device_test

import (
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/gpu/device"
	"idlemesh/gpu/kernel"
)

func TestProfileDividesAQueuedListByKernel(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		run := func(profiled bool) streamSession {
			s := openStream(t, device.New(newStream(), 0))
			if profiled {
				s.StartProfile()
			}
			x := at(s.buffer, 0)
			fill := kernel.Command{Op: kernel.Fill, M: 1000, N: 2, Dst: x}
			softmax := kernel.Command{Op: kernel.Softmax, M: 1000, N: 5, Dst: x, A: x}
			if _, err := s.Submit([]kernel.Command{fill, fill, softmax, fill}); err != nil {
				t.Fatal(err)
			}
			s.Close()
			return s
		}
		plain, profiled := run(false), run(true)
		if plain.Spent() != profiled.Spent() {
			t.Errorf("the usage is %+v with a profile, and %+v without", profiled.Spent(), plain.Spent())
		}
		calls := map[string]uint64{"fill": 3, "softmax": 1}
		busy := map[string]time.Duration{"fill": 6 * time.Millisecond, "softmax": 5 * time.Millisecond}
		var work uint64
		for _, k := range profiled.Profile() {
			if k.Calls != calls[k.Name] || k.Busy != busy[k.Name] {
				t.Errorf("got %+v, want %d calls in %v", k, calls[k.Name], busy[k.Name])
			}
			work += k.Work
		}
		if want := plain.Spent().Work; work == 0 || want-work > 1 {
			t.Errorf("the kernels' work adds up to %d, want %d", work, want)
		}
	})
}
