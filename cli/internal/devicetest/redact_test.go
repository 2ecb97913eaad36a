package devicetest

import "testing"

func TestRedact(t *testing.T) {
	for text, want := range map[string]string{
		"open /home/ada/.cache/x.bin: denied":                  "open PATH: denied",
		`load "C:\Users\Ada Lovelace\nvcuda.dll" failed`:       `load "PATH" failed`,
		"cache=/tmp/a,~/b (/usr/lib/libcuda.so)":               "cache=PATH,PATH (PATH)",
		"on rig-7.example.org, also called rig-7, not rig-70":  "on HOST, also called HOST, not rig-70",
		"T4, GPU-01234567-89ab-cdef-0123-456789abcdef":         "T4, UUID",
		"gemm/2x3 at 4 GFLOP/s on linux/amd64, 1 / 2, cuda:0":  "gemm/2x3 at 4 GFLOP/s on linux/amd64, 1 / 2, cuda:0",
		"first line\n/var/lib/idlemesh/node.key: no such file": "first line\nPATH: no such file",
	} {
		if got := redact(text, "rig-7.example.org", `C:\Users\Ada Lovelace`, "/"); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
