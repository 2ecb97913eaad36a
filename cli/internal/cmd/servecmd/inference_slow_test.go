//go:build slow

package servecmd

import (
	"bytes"
	"encoding/json"
	"flag"
	"maps"
	"mime/multipart"
	"net/http"
	"os"
	"os/exec"
	"slices"
	"sync"
	"testing"
	"time"

	"idlemesh/cli/internal/proctest"
	"idlemesh/cli/internal/serving/catalogue"
)

var audioDirectory = flag.String("audio", "/usr/share/pocketsphinx", "`directory` of Debian's pocketsphinx-testdata")

// TestInference downloads an embedding model, its ONNX export, a reranker and Whisper, and serves them on a mesh of
// processes.
//
// Slow: It downloads and runs published models.
func TestInference(t *testing.T) {
	others := map[string]string{
		"embedder": "sentence-transformers/all-MiniLM-L6-v2", "exported": "Xenova/all-MiniLM-L6-v2",
		"reranker": "cross-encoder/ms-marco-MiniLM-L6-v2",
	}
	proctest.Need(t, *audioDirectory)
	proctest.NeedPython(t, "openai", "tritonclient", "soundfile", "numpy")
	proctest.NeedModels(t, append(slices.Sorted(maps.Values(others)), "openai/whisper-tiny")...)
	m := newMesh(t, 1)
	m.Timeout = proctest.ModelTimeout
	m.Run(gateway, "models", "add", "hf:openai/whisper-tiny", "--name", "m")
	m.serve("1") // The provider compiles the module once for this model, and reuses it for the others.
	for name, repository := range others {
		m.Run(gateway, "models", "add", "hf:"+repository, "--name", name)
	}
	m.startProvider(1)
	long := m.Path("long.flac")
	client := exec.Command("python3", "-B", "testdata/inference/client.py", *audioDirectory, long)
	client.Env = append(os.Environ(), "OPENAI_BASE_URL="+m.URL, "OPENAI_API_KEY="+m.Key)
	out, err := client.CombinedOutput()
	t.Logf("\n%s", out)
	m.Check(err)
	for name := range others {
		m.Run(gateway, "models", "rm", name)
	}
	m.reclaimDuringTranscription(long)
	m.Run(gateway, "ledger", "verify")
}

type transcription struct {
	Text  string
	Usage struct{ Cost float64 }
}

func (m *mesh) transcribe(path string) (t transcription) {
	audio, _ := os.ReadFile(path) // The server refuses an empty file.
	var body bytes.Buffer
	form := multipart.NewWriter(&body)
	form.WriteField("model", "m")
	form.WriteField("file", string(audio))
	form.Close()
	q, _ := http.NewRequest("POST", m.URL+"/audio/transcriptions", &body)
	q.Header = http.Header{"Authorization": {"Bearer " + m.Key}, "Content-Type": {form.FormDataContentType()}}
	r, err := http.DefaultClient.Do(q)
	if err == nil {
		defer r.Body.Close()
		err = json.NewDecoder(r.Body).Decode(&t)
	}
	if err != nil || t.Text == "" {
		m.Errorf("no transcript: %v, %v", r, err)
	}
	return t
}

// reclaimDuringTranscription takes the only replica's node away in the first window of a recording. It then compares
// what the key was charged with the receipt of the replica that took over.
func (m *mesh) reclaimDuringTranscription(path string) {
	want := m.transcribe(path)
	var got transcription
	var request sync.WaitGroup
	request.Go(func() { got = m.transcribe(path) })
	time.Sleep(200 * time.Millisecond)
	m.Run(provider(0), "node", "pause")
	request.Wait()
	ratio := got.Usage.Cost / want.Usage.Cost
	m.Logf("%.0f windows moved; the transcript cost %.2f times as much", m.metric("moves_total"), ratio)
	if got.Text != want.Text || m.metric("moves_total") == 0 {
		m.Errorf("got %q, want %q from another replica", got.Text, want.Text)
	}
	m.Check(m.server.Stop(os.Interrupt))
	var s catalogue.Stats
	m.Decode(&s, gateway, "models", "show", "m")
	if len(s.Figures) != 1 {
		m.Fatalf("got model statistics %+v, want one figure", s)
	}
	share := got.Usage.Cost / (s.Figures[0].PerMillion * s.Figures[0].Tokens / 1e6)
	m.Logf("keys were charged %.3f of the receipt", share)
	if share < 0.5 || share > 1 {
		m.Error("want keys to be charged for everything except loading the model")
	}
}
