package cuda

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"idlemesh/gpu/internal/roofline"
	"idlemesh/gpu/internal/simt"
	"idlemesh/gpu/kernel"
)

var update = flag.Bool("update", false, "rewrite the estimates in the reference")

// These figures are NVIDIA's for the RTX 4090.
const (
	int8Products = 330e12 // multiply-adds per second on the tensor cores
	halfProducts = 82.6e12
)

// An estimate describes one row of the table.
type estimate struct {
	work, kernel string
	rows         float64 // rows of A, or queries, that use each weight
	bytes        float64 // per weight
	opcode       string  // the instruction that multiplies, or "" for a kernel that quantizes one block in each thread
	trips        float64 // see machineCode.count
	// fixed replaces run-time arguments of a plain kernel by constants, so that the code for other cases is not counted.
	fixed []string
}

func estimates() (all []estimate) {
	size := func(t kernel.DType) float64 { return float64(t.Format().Bytes) / float64(t.Format().Elements) }
	chain := func(t kernel.DType, rows int) []string {
		return []string{"x.b", fmt.Sprint(t), "x.q[2]", fmt.Sprint(t.Format().Bytes),
			"run_end(c, &x, first, end) - first", fmt.Sprint(rows),
			"for (uint j = 0; t / WARPS", "_Pragma(\"nounroll\") for (uint j = 0; t / WARPS"}
	}
	typed := func(t kernel.DType) []string {
		number, bytes := fmt.Sprint(t), fmt.Sprint(t.Format().Bytes)
		return []string{"x.b", number, "x->b", number, "x->q[0], x->n", bytes + ", x->n", "x->q[0], 2", bytes + ", 2",
			"x.q[3]", bytes}
	}
	// One warp in eight runs the 32 trips of the plain kernel's inner loop.
	const plainTrips = 4
	for _, t := range kernel.WeightTypes() {
		name := t.Format().Name
		if t.Format().Group == 0 {
			all = append(all, estimate{"decode " + name, "gemv_lanes__" + name, 1, 2, "FFMA", 0, nil})
			continue
		}
		if t == kernel.Q4K || t == kernel.Q6K || t == kernel.Q80 {
			all = append(all, estimate{"decode " + name, "gemm_gguf_chain", 1, size(t), "IDP", plainTrips, chain(t, 1)})
		}
		all = append(all, estimate{"decode " + name, "gemv__" + name, 1, size(t), "IDP", 0, nil})
	}
	q4, floats := size(kernel.Q4K), []string{"x->a", "F32", "x->b", "F32"}
	return append(all,
		estimate{"16 sequences, Q4_K", "gemm_gguf_chain", 16, q4, "IDP", plainTrips, chain(kernel.Q4K, 4)},
		estimate{"16 sequences, Q4_K", "mma_batch__Q4_K", 16, q4, "IMMA", 8, nil},
		estimate{"prefill 512, Q4_K", "gemm_gguf_chain", 512, q4, "IDP", plainTrips, chain(kernel.Q4K, 4)},
		estimate{"prefill 512, Q4_K", "mma_prefill__Q4_K", 512, q4, "IMMA", 4, nil},
		estimate{"prefill 512, Q6_K", "mma_prefill__Q6_K", 512, size(kernel.Q6K), "IMMA", 4, nil},
		estimate{"prefill 512, Q8_0", "mma_prefill__Q8_0", 512, size(kernel.Q80), "IMMA", 4, nil},
		estimate{"matmul 4096, F32", "gemm", 4096, 4, "FFMA", 0, floats},
		estimate{"matmul 4096, F32", "gemm_tiled__F32", 4096, 4, "FFMA", 0, nil},
		estimate{"matmul 4096, F32", "gemm_mma_f16", 4096, 4, "HMMA", 0, nil},
		estimate{"matmul 4096, BF16", "gemm_tiled__BF16", 4096, 2, "FFMA", 0, nil},
		estimate{"matmul 16, F32", "gemm_thin", 16, 4, "FFMA", 0, nil},
		estimate{"gradient 2048, Q4_K", "gemm_gguf_back", 2048, q4, "FFMA", 8, typed(kernel.Q4K)},
		estimate{"quantize F32", "rotate_floats", 1, 4, "", 0, []string{"o.type == F32", "true"}},
		estimate{"quantize Q8_0", "rotate_weights", 1, size(kernel.Q80), "", 4, typed(kernel.Q80)},
		estimate{"matmul 4096, int8", "gemm_rotated", 4096, size(kernel.Q80), "IDP", 4, nil},
		estimate{"matmul 4096, int8", "mma_rotated", 4096, size(kernel.Q80), "IMMA", 0, nil},
		estimate{"matmul 4096, int8", "mma_i8", 4096, 1, "IMMA", 0, nil},
		estimate{"matmul 4096, int8", "mma_affine", 4096, 1, "IMMA", 8, nil},
		estimate{"attention, 8 queries", "attention", 8, 4, "FFMA", 0, []string{"x.p[4]", "0"}},
		estimate{"attention, 8 queries", "attention_tiled", 8, 4, "FFMA", 0, nil},
		estimate{"attention, 8 queries", "attention_tiled_values", 8, 4, "FFMA", 0, nil},
		estimate{"attention, 2048 queries", "attention_flash__128", 2048, 4, "HMMA", 0, nil},
		estimate{"attention, 2048 queries", "attention_wide_scores", 2048, 4, "FFMA", 8, nil},
		estimate{"attention, 2048 queries", "attention_wide", 2048, 4, "FFMA", -1, nil},
		estimate{"attention's gradient, 2048 queries", "attention_back_scores", 2048, 4, "FFMA", 8, nil},
		estimate{"attention's gradient, 2048 queries", "attention_back_tiled", 2048, 4, "FFMA", -1, nil},
		estimate{"sdpa, 2048 queries", "sdpa_scores", 2048, 4, "FFMA", 0, nil},
		estimate{"sdpa, 2048 queries", "sdpa_sums", 2048, 4, "FFMA", 0, nil})
}

// cycles returns the least time that an SM needs for one warp's instructions. Per cycle, it issues four of them, of
// which two can be integer logic and one a memory access or a shuffle.
func cycles(counts map[string]float64) (all, least float64) {
	var logic, memory float64
	for opcode, n := range counts {
		all += n
		switch opcode {
		case "LOP3", "SHF", "SEL", "FSEL", "PRMT", "IADD3", "ISETP", "IMNMX", "LEA", "SGXT", "I2FP", "F2FP":
			logic += n
		case "LDG", "LDS", "STS", "STG", "SHFL", "CCTL":
			memory += n
		}
	}
	tensor := 1024 * roofline.SMCycles * (counts["IMMA"]/int8Products + counts["HMMA"]/halfProducts)
	return all, max(all/4, logic/2, memory, tensor)
}

// row returns the table's row for e, its line in the rates of package roofline, and whether memory is the lower limit.
func (e estimate) row(m machineCode) (row, rate string, memoryBound bool) {
	counts := m.count(e.opcode, e.trips)
	products := counts[e.opcode] * map[string]float64{"FFMA": 1, "IDP": 4, "IMMA": 32, "HMMA": 32}[e.opcode]
	weights := products / e.rows // per thread and pass
	if e.opcode == "" {
		weights = kernel.RotatedBlock
	}
	instructions, least := cycles(counts)
	compute, memory := 32*weights*roofline.SMCycles/least, roofline.Bandwidth/e.bytes
	bound := map[bool]string{true: "memory", false: "instructions"}[memory < compute]
	tflops := fmt.Sprintf("%.1f", 2*e.rows*min(compute, memory)/1e12)
	if e.opcode == "" {
		tflops = "–"
	}
	row = fmt.Sprintf("| %s | `%s` | %d | %d %% | %.1f | %.2f | %.0f | %.0f | %s | %s |\n", e.work, e.kernel,
		m.registers, m.occupancy(), instructions/weights, e.bytes, compute/1e9, memory/1e9, bound, tflops)
	return row, fmt.Sprintf("%s %.3e\n", e.kernel, e.rows*compute), memory < compute
}

// specialize compiles one plain kernel as go generate does, after replacing parts of the source.
func specialize(t *testing.T, name string, replacements []string) string {
	others := regexp.MustCompile(`(?ms)^(BATCH_)?KERNEL\((\w+)\) \{$.*?^\}$`)
	source := others.ReplaceAllStringFunc(simt.Source(), func(text string) string {
		if strings.HasPrefix(strings.TrimPrefix(text, "BATCH_"), "KERNEL("+name+")") {
			return text
		}
		return ""
	})
	dir := t.TempDir()
	source = strings.NewReplacer(replacements...).Replace(source)
	if err := os.WriteFile(filepath.Join(dir, "k.cl"), []byte(source), 0o600); err != nil {
		t.Fatal(err)
	}
	generator := regexp.MustCompile(`"(clang-\d+) (.*) -o `).FindStringSubmatch(readFile(t, "module.go"))
	return output(t, dir, generator[1], append(strings.Fields(generator[2]), "-w", "-o", "-", "k.cl")...)
}

func readFile(t *testing.T, path string) string {
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// TestEstimates derives the table in the reference, and the rates of package roofline, from the kernels' machine code.
func TestEstimates(t *testing.T) {
	if os.Getenv("IDLEMESH_PTXAS") == "" || os.Getenv("IDLEMESH_NVDISASM") == "" {
		t.Skip("set IDLEMESH_PTXAS and IDLEMESH_NVDISASM to the paths of ptxas and nvdisasm to run this test")
	}
	kernels, err := modules()
	if err != nil {
		t.Fatal(err)
	}
	table := "| Work | Kernel | Registers | Occupancy | Instructions per weight | Bytes per weight " +
		"| Instruction limit | Memory limit | Bound by | TFLOP/s |\n|---|---|--:|--:|--:|--:|--:|--:|---|--:|\n"
	var rates string
	for _, e := range estimates() {
		ptx := kernels[e.kernel]
		if e.fixed != nil {
			ptx = specialize(t, e.kernel, e.fixed)
		}
		row, rate, memoryBound := e.row(disassemble(t, ptx))
		table += row
		rates += rate
		if e.rows == 1 && !memoryBound {
			t.Errorf("decoding or quantizing is not bound by memory: %s", row)
		}
	}
	const path = "../../docs/reference/gpu-kernels.md"
	page := regexp.MustCompile(`(?m)^\| Work \| Kernel \|.*\n(\|.*\n)*`).ReplaceAllLiteralString(readFile(t, path), table)
	if !strings.Contains(page, table) {
		t.Errorf("%s has no table of estimates", path)
	}
	for path, want := range map[string]string{path: page, "../internal/roofline/rates.txt": rates} {
		if *update {
			err = os.WriteFile(path, []byte(want), 0o644)
		}
		if err != nil || readFile(t, path) != want {
			t.Errorf("%s is out of date (%v); run this test with -update:\n%s", path, err, table)
		}
	}
}
