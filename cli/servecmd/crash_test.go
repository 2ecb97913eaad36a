package servecmd

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"math"
	"mime/multipart"
	"net/http"
	"os"
	"strings"
	"testing"
	"time"

	"idlemesh/gpu/model/gguf"
	"idlemesh/mesh/serving/apikey"
)

type batchView struct {
	ID, Status string
	Output     string                          `json:"output_file_id"`
	Counts     struct{ Completed, Failed int } `json:"request_counts"`
	Usage      struct{ Cost float64 }
}

func (m *mesh) create(path, contentType string, body io.Reader) (id string) {
	q, err := http.NewRequest("POST", m.URL+path, body)
	m.check(err)
	q.Header = http.Header{"Authorization": {"Bearer " + m.Key}, "Content-Type": {contentType}}
	r, err := http.DefaultClient.Do(q)
	m.check(err)
	defer r.Body.Close()
	var created struct{ ID string }
	if m.check(json.NewDecoder(r.Body).Decode(&created)); created.ID == "" {
		m.Fatalf("POST %s: %s", path, r.Status)
	}
	return created.ID
}

func (m *mesh) startBatch(requests int) (id string) {
	var body bytes.Buffer
	form := multipart.NewWriter(&body)
	m.check(form.WriteField("purpose", "batch"))
	file, err := form.CreateFormFile("file", "requests.jsonl")
	m.check(err)
	for i := range requests {
		fmt.Fprintf(file, `{"custom_id":"%d","method":"POST","url":"/v1/completions","body":`+
			`{"model":"m","prompt":"Hi","seed":%[1]d,"max_tokens":50,"logit_bias":{"1":-100,"2":-100}}}`+"\n", i)
	}
	m.check(form.Close())
	input := m.create("/files", form.FormDataContentType(), &body)
	return m.create("/batches", "application/json", strings.NewReader(
		fmt.Sprintf(`{"input_file_id":%q,"endpoint":"/v1/completions","completion_window":"24h"}`, input)))
}

func (m *mesh) awaitBatch(id string, reached func(batchView) bool) (b batchView) {
	for began := time.Now(); !reached(b); time.Sleep(10 * time.Millisecond) {
		if m.check(json.Unmarshal([]byte(m.get(m.URL+"/batches/"+id)), &b)); time.Since(began) > 5*time.Minute {
			m.Fatalf("the batch stays at %+v", b)
		}
	}
	return b
}

// openJobs returns the account's jobs that the ledger has not closed.
func (m *mesh) openJobs() (open []string) {
	var jobs []struct{ Job, State string }
	m.read(&jobs, "job", "list")
	for _, j := range jobs {
		if j.State == "running" || j.State == "waiting" {
			open = append(open, j.Job)
		}
	}
	return open
}

// The server is killed twice during a batch. Its replicas are silver, so the batch has bronze ones of its own.
func TestServeRecoversFromKills(t *testing.T) {
	const requests = 600
	m := newMesh(t, 2)
	m.add("m", small(gguf.Q8))
	m.serve("2", "--tier", "silver")
	id := m.startBatch(requests)
	for _, at := range []int{requests / 6, requests / 2} {
		if b := m.awaitBatch(id, func(b batchView) bool { return b.Counts.Completed >= at }); b.Status != "in_progress" {
			t.Fatalf("the batch is already %s", b.Status)
		}
		_ = stop(m.server, os.Kill)
		orphans := m.openJobs()
		m.serve("2", "--tier", "silver")
		open := strings.Join(m.openJobs(), " ")
		for _, job := range orphans {
			if strings.Contains(open, job) {
				t.Errorf("replica %s of the killed server is still running", job)
			}
		}
		if len(orphans) < 3 {
			t.Errorf("the killed server left only the replicas %v", orphans)
		}
	}
	b := m.awaitBatch(id, func(b batchView) bool { return b.Status == "completed" })
	answered, cost := map[string]int{}, 0.0
	for line := range strings.Lines(m.get(m.URL + "/files/" + b.Output + "/content")) {
		var result struct {
			ID       string `json:"custom_id"`
			Response struct{ Body batchView }
		}
		m.check(json.Unmarshal([]byte(line), &result))
		if answered[result.ID]++; answered[result.ID] > 1 {
			t.Errorf("request %s was answered twice", result.ID)
		}
		cost += result.Response.Body.Usage.Cost
	}
	m.check(stop(m.server, os.Interrupt))
	keys := apikey.In(fmt.Sprint(m.dir, "/home", gateway))
	key, err := keys.Check(m.Key)
	m.check(err)
	spent, err := keys.Spent(key)
	m.check(err)
	if len(answered) != requests || cost == 0 || math.Abs(spent.Credits()-cost)+math.Abs(b.Usage.Cost-cost) > 1e-12 {
		t.Errorf("%d results cost %g; the batch reports %g, and the key has paid %g",
			len(answered), cost, b.Usage.Cost, spent.Credits())
	}
	if open := m.openJobs(); len(open) > 0 {
		t.Errorf("the replicas %v outlived the server", open)
	}
}
