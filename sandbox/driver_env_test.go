//go:build unix

package sandbox

import (
	"slices"
	"strings"
	"testing"
)

func TestWorkerGetsOnlySafeDriverVariables(t *testing.T) {
	for name, tc := range map[string]struct{ set, want string }{
		"HSA_OVERRIDE_GFX_VERSION": {"11.0.0", "11.0.0"},
		"OCL_ICD_FILENAMES":        {"libocl.so:./evil.so::/opt/libamd.so", "libocl.so:/opt/libamd.so"},
		"LD_LIBRARY_PATH":          {"lib:/opt/rocm/lib:", "/opt/rocm/lib"},
		"CUDA_LOG_FILE":            {"/var/log/cuda", "/var/log/cuda"},
		"CUDA_PATH":                {"cuda", ""},
		"CUDA_VISIBLE_DEVICES":     {"1", "1"},
		"PATH":                     {".:/home/me/bin", "/usr/bin:/bin"},
		"GODEBUG":                  {"gctrace=1,cpu.avx512f=off", "cpu.avx512f=off"},
	} {
		t.Setenv(name, tc.set)
		env, got := driverEnv(), ""
		if i := slices.IndexFunc(env, func(v string) bool { return strings.HasPrefix(v, name+"=") }); i >= 0 {
			got = env[i][len(name)+1:]
		}
		if got != tc.want {
			t.Errorf("%s=%s reaches the worker as %q, want %q", name, tc.set, got, tc.want)
		}
	}
}
