//go:build slow

package servecmd

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"idlemesh/cli/internal/proctest"
	"idlemesh/gpu/model/gguf"
)

// TestInferenceFromFileToFile runs published models with `meshctl batch` in single-node mode.
//
// Slow: It downloads and runs published models.
func TestInferenceFromFileToFile(t *testing.T) {
	proctest.Need(t, "ffmpeg", *audioDirectory)
	m := &mesh{Mesh: proctest.New(t)}
	m.Timeout = proctest.ModelTimeout
	for name, repository := range map[string]string{
		"embedder": "sentence-transformers/all-MiniLM-L6-v2", "reranker": "cross-encoder/ms-marco-MiniLM-L6-v2",
		"whisper": "openai/whisper-tiny",
	} {
		proctest.NeedModels(t, repository)
		m.Run(gateway, "models", "add", "hf:"+repository, "--name", name)
	}
	m.batchOfTexts()
	m.batchOfRecordings()
}

type batchLine struct {
	File, Text, Error string
	Input             struct{ ID string }
	Embedding         []float32
	Score             float32 `json:"relevance_score"`
}

// batch runs `meshctl batch`, and requires the given numbers of items to be sent and to fail.
func (m *mesh) batch(sent, failed int, model, input string, flags ...string) (lines []batchLine) {
	m.Helper()
	output := m.Path(model + ".jsonl")
	cmd := m.Command(gateway, append([]string{"batch", model, input, output, "-o", "json"}, flags...)...)
	cmd.Stderr = m.Output()
	out, err := cmd.Output()
	var v batchSummary
	if json.Unmarshal(out, &v) != nil || v.Sent != sent || v.Failed != failed || (err != nil) != (failed > 0) {
		m.Fatalf("batch %s: %s, %v", model, out, err)
	}
	text, err := os.ReadFile(output)
	m.Check(err)
	for line := range bytes.Lines(text) {
		lines = append(lines, batchLine{})
		m.Check(json.Unmarshal(line, &lines[len(lines)-1]))
	}
	return lines
}

func (m *mesh) batchOfTexts() {
	path, table := m.Path("in.csv"), "id,text\n0,The tenant pays.\n1,"+strings.Repeat("long ", 600)
	for id := 2; id < 100; id++ {
		table += fmt.Sprintf("\n%d,It has rained for %[1]d days.", id)
	}
	m.Check(os.WriteFile(path, []byte(table), 0o600))
	m.batch(100, 1, "embedder", path)
	vectors := m.batch(1, 0, "embedder", path, "--truncate")
	scores := m.batch(100, 0, "reranker", path, "--truncate", "--prompt", "Who pays?")
	for i := range 100 {
		if v := vectors[i]; v.Input.ID != fmt.Sprint(i) || len(v.Embedding) != 384 ||
			i > 0 && scores[i].Score >= scores[0].Score {
			m.Errorf("item %d: %+v, %+v", i, v, scores[i])
		}
	}
}

// batchOfRecordings transcribes one recording in the formats of phones and browsers.
func (m *mesh) batchOfRecordings() {
	dir := m.TempDir()
	clip := filepath.Join(*audioDirectory, "test/data/librivox/sense_and_sensibility_01_austen_64kb-0930.wav")
	convert := exec.Command("sh", "-ec", `ffmpeg -i "$0" a.wav b.m4a c.webm d.ogg -ar 8000 -b:a 32k e.mp3 \
		-t 1.5 -ar 44100 .1.mp3 -ss 1.5 .2.mp3 -af volume=0 silence.wav; cat .1.mp3 .2.mp3 > f.mp3; echo > text`, clip)
	convert.Dir = dir
	m.Check(convert.Run())
	lines := m.batch(8, 1, "whisper", dir)
	m.Logf("every format should give %q", lines[0].Text)
	for _, line := range lines[1:6] {
		if line.Text != lines[0].Text || line.Text == "" {
			m.Errorf("%s gives %q", line.File, line.Text)
		}
	}
	if lines[6].Text != "" || !strings.Contains(lines[7].Error, "not WAV") {
		m.Errorf("silence and a text file give %+v", lines[6:])
	}
}

// Slow: It runs a model on a mesh of processes.
func TestBatchNeitherWaitsNorPaysForNobody(t *testing.T) {
	t.Parallel()
	m := newMesh(t, 1)
	m.add("m", small(gguf.Q8))
	input := m.WriteFile("in.txt", []byte("one\ntwo\n"))
	batch := func(output string, flags ...string) *exec.Cmd {
		return m.Command(gateway, append([]string{"batch", "m", input, m.Path(output)}, flags...)...)
	}
	hopeless := m.Start("hopeless", batch("hopeless.jsonl", "--gpu", "H100"))

	killed := m.Start("killed", batch("killed.jsonl"))
	m.AwaitOutput(" running ", gateway, "job", "list")
	_ = killed.Stop(os.Kill) // The error only names the signal.
	m.Match(m.MustExec(batch("out.jsonl", "--max-tokens", "3")).Stderr, "taking over a replica")
	if jobs, _ := m.spent(); jobs != 1 || strings.Contains(m.Run(gateway, "job", "list"), " running ") {
		t.Errorf("want one job, which has ended:\n%s", m.Run(gateway, "job", "list"))
	}

	m.Match(fmt.Sprint(hopeless.Wait()), "exit status 3")
	m.Match(m.LogOf("hopeless"), "meshctl: batch: no node can run the model: .* does not match --gpu")
}
