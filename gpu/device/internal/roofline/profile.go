package roofline

import (
	"bytes"
	"crypto/sha256"
	"encoding/gob"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"idlemesh/gpu/device/internal/sass"
)

// A profile is what the program in gpu/device/cuda/testdata/profiler has counted for a launch. Its counts are means
// over a sample of the work-groups.
type profile struct {
	Imbalance float64      // the length of the longest work-group, relative to the mean
	Lines     map[int]line // see sass.NumberLines
	Streams   []stream
}

// A line has the counts of one PTX instruction.
type line struct {
	Executions float64 // by all warps
	InSequence float64 // the executions by the warp that has the most
	Wavefronts float64 // passes through the load/store unit, which grow with bank conflicts and scattered addresses
	Misses     float64 // executions that go beyond the L1 cache
}

// A stream has the reads or the writes through one of a launch's pointers. Its sizes are in bytes.
type stream struct {
	Pointer    int // 0 to 3 for the operands, and 4 for scratch memory
	IsWritten  bool
	Start, End int64   // relative to the pointer
	Unique     float64 // touched by one work-group
	Moved      float64 // between that work-group and the L2 cache
	// Unshared has an entry for 1, 2, 4 and more consecutive work-groups: the distinct bytes that they touch together,
	// as a share of the sum of what each touches alone. It is empty or zero where that is unknown.
	Unshared []float64
}

// buildProfiler compiles the profiler into e's directory.
func (e *Estimator) buildProfiler(source string) error {
	program := filepath.Join(e.dir, "profiler")
	out, err := exec.Command("gcc", "-O2", "-w", "-s", "-o", program, source, "-lm").CombinedOutput()
	if err != nil {
		return fmt.Errorf("compile the profiler: %w: %s", err, out)
	}
	built, err := os.ReadFile(program)
	e.profiler = sha256.Sum256(built)
	return err
}

// profile returns the profiles of a module, keyed by the shapes of launches. It keeps them beside the machine code.
func (e *Estimator) profile(module string, shapes map[string]bool) (map[string]*profile, error) {
	dir, err := sass.CacheDir()
	if err != nil {
		return nil, err
	}
	version := sha256.Sum256(append(e.profiler[:], module...))
	fileOf := func(shape string) string {
		return filepath.Join(dir, fmt.Sprintf("%x.profile", sha256.Sum256(append(version[:], shape...))))
	}
	profiles := map[string]*profile{}
	var missing []string
	for shape := range shapes {
		profiles[shape] = new(profile)
		kept, err := os.ReadFile(fileOf(shape))
		if err != nil || gob.NewDecoder(bytes.NewReader(kept)).Decode(profiles[shape]) != nil {
			missing = append(missing, shape)
		}
	}
	if missing == nil {
		return profiles, nil
	}
	answers, err := e.runProfiler(module, missing)
	if err != nil {
		return nil, err
	}
	for _, shape := range missing {
		if err := answers.Decode(profiles[shape]); err != nil {
			return nil, fmt.Errorf("profiler: %w", err)
		}
		var encoded bytes.Buffer
		if gob.NewEncoder(&encoded).Encode(profiles[shape]) == nil {
			_ = os.WriteFile(fileOf(shape), encoded.Bytes(), 0o600) // A failure costs a later estimate only time.
		}
	}
	return profiles, nil
}

// runProfiler runs the profiler on a PTX module for some shapes, and returns a decoder of the resulting profiles.
func (e *Estimator) runProfiler(module string, shapes []string) (*json.Decoder, error) {
	file := filepath.Join(e.dir, "kernel.ptx")
	if err := os.WriteFile(file, []byte(module), 0o600); err != nil {
		return nil, err
	}
	var complaint bytes.Buffer
	cmd := exec.Command(filepath.Join(e.dir, "profiler"), file)
	cmd.Stdin = strings.NewReader(strings.Join(shapes, ""))
	cmd.Stderr = &complaint
	out, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("profiler: %w: %s", err, &complaint)
	}
	return json.NewDecoder(bytes.NewReader(out)), nil
}
