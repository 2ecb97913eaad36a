package cpu

import (
	"fmt"
	"os"
	"runtime"
	"strings"
)

//go:generate go run -C asm ./neon

// Hardware returns a description of the CPU model, the number of usable cores and the kernel implementation. Stored
// benchmark results are matched against this text, so changing it invalidates them.
func (b *Backend) Hardware() string {
	return fmt.Sprintf("%s, %d × %s, %s", model(), runtime.GOMAXPROCS(0), runtime.GOARCH, How())
}

// How describes which kernel implementation this CPU uses and, if it is not the fastest one, why.
func How() string {
	s := selected()
	how := "in plain Go"
	if s.simd {
		how = "in assembly for " + s.how
	}
	var failed []string
	for _, c := range s.rejected {
		failed = append(failed, c.Name)
	}
	switch {
	case len(failed) > 0:
		return how + ": " + strings.Join(failed, ", ") + " failed the self-test"
	case s.simd:
		return how
	case runtime.GOARCH == "amd64":
		return "in plain Go: this processor has no AVX2 and FMA, or they are switched off"
	case runtime.GOARCH == "arm64":
		return "in plain Go: this CPU has no dot product instructions, or they are switched off"
	}
	return "in plain Go: there is assembly for amd64 and arm64 only"
}

// model returns the CPU model name from /proc/cpuinfo, if available.
func model() string {
	b, err := os.ReadFile("/proc/cpuinfo")
	if err == nil {
		for line := range strings.Lines(string(b)) {
			if key, name, ok := strings.Cut(line, ":"); ok && strings.TrimSpace(key) == "model name" {
				return strings.TrimSpace(name)
			}
		}
	}
	return "unknown processor"
}
