//go:build slow

package main

import (
	"bytes"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"
)

// TestReference compares 64 greedy tokens and their logits with recorded results of llama.cpp. With -llama.cpp, it
// runs llama.cpp and compares all logits.
//
// Slow: it generates whole texts.
func TestReference(t *testing.T) {
	lines := map[string]string{}
	for line := range strings.Lines(string(must(os.ReadFile(recorded)))) {
		name, rest, _ := strings.Cut(strings.TrimSpace(line), " ")
		lines[name] = " " + rest
	}
	var record bytes.Buffer
	all := references()
	for _, name := range slices.Sorted(maps.Keys(all)) {
		t.Run(name, func(t *testing.T) {
			path, line, live := fileOf(t, all[name]), lines[name], [][]float32(nil)
			if *llamaCpp != "" {
				line, live = greedy(t, path)
			}
			fmt.Fprintln(&record, name+line)
			compareWithLlamaCpp(t, path, line, live)
		})
	}
	if *update {
		if err := os.WriteFile(recorded, record.Bytes(), 0o644); err != nil {
			t.Fatal(err)
		}
	}
}
