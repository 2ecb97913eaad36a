package openai

import (
	"bytes"
	"compress/gzip"
	"context"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"math"
	"net/http/httptest"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/santhosh-tekuri/jsonschema/v6"

	"idlemesh/cli/internal/serving/apikey"
	"idlemesh/cli/internal/serving/catalogue"
	"idlemesh/cli/internal/serving/internal/oip"
	"idlemesh/cli/internal/serving/replica"
	"idlemesh/cli/internal/serving/web"
	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/modeltest"
	"idlemesh/gpu/model/onnx"
	"idlemesh/gpu/model/onnx/onnxtest"
	"idlemesh/gpu/model/pipeline"
	"idlemesh/gpu/model/protocol"
	"idlemesh/ledger/record"
)

// A taskServer serves the test models "bert", "bert-reranker", "whisper" and "images", and "double", an ONNX graph.
type taskServer struct {
	server
	// tamper may change the reply to each call, or fail the call.
	tamper atomic.Pointer[func(*protocol.Reply) error]
}

func pipelineFiles(t *testing.T, name string) (modeltest.Files, pipeline.Options) {
	if name == "images" {
		files, _ := modeltest.ImageModel(t)
		return files, pipeline.Options{Graph: "model.onnx"}
	}
	if name != "double" {
		return modeltest.Pipeline(t, name), pipeline.Options{}
	}
	graph := onnxtest.Graph{
		Inputs: onnxtest.Values(onnx.Float32, "x"), Outputs: onnxtest.Values(onnx.Float32, "y"), Code: "y = Add x x",
	}
	return modeltest.Files{"m.onnx": graph.Model()}, pipeline.Options{Graph: "m.onnx"}
}

func newTaskServer(t *testing.T) *taskServer {
	s := &taskServer{keys: apikey.In(t.TempDir()), schemas: jsonschema.NewCompiler()}
	var entries []catalogue.Entry
	for _, name := range []string{"bert", "bert-reranker", "whisper", "double", "images"} {
		files, o := pipelineFiles(t, name)
		spec := must(pipeline.Open(files.Open, o)).Spec
		entries = append(entries, catalogue.Entry{
			Name: name, Batch: 4, Context: spec.MaxTokens,
			Pipeline: &catalogue.Pipeline{Spec: spec},
		})
	}
	log := slog.New(slog.DiscardHandler)
	s.API = API{Pool: replica.New(func() []catalogue.Entry { return entries }, s.launcher(t), replica.Config{Log: log}),
		Meter: apikey.NewMeter(s.keys), Price: func(replica.Status) float64 { return 1 }, Log: log}
	s.http = must(web.Listen("0", web.Config{Keys: s.keys}))
	s.http.Close()
	s.Mount(s.http)
	s.schemas.AddResource("openapi.json", document())
	var run sync.WaitGroup
	run.Go(func() { s.Pool.Run(t.Context()) })
	t.Cleanup(run.Wait)
	return s
}

func (s *taskServer) launcher(t *testing.T) replica.Launcher {
	return func(_ context.Context, m *catalogue.Entry, _ []record.NodeID) (replica.Job, error) {
		files, o := pipelineFiles(t, m.Name)
		e := must(must(pipeline.Open(files.Open, o)).NewEngine(files.Device(t), kernel.Reference{FLOPS: 1e9},
			func() uint64 { return 0 }))
		call := func(_ context.Context, b []byte) ([]byte, error) {
			reply, err := e.Answer(must(protocol.Decode[protocol.Call](b)))
			if tamper := s.tamper.Load(); tamper != nil && err == nil {
				err = (*tamper)(&reply)
			}
			answer := protocol.Encode(reply)
			if size := max(len(b), len(answer)); size > 256<<10 {
				t.Errorf("a message has %d bytes", size)
			}
			return answer, err
		}
		return replica.Job{Rate: record.Credit, Escrow: 99 * record.Credit, Renew: time.Now().Add(time.Hour),
			Call: call, Stop: func() {},
			Wait: func(ctx context.Context) error { <-ctx.Done(); return ctx.Err() }}, nil
	}
}

// do sends a request with headers, which are given as names and values in turn.
func (s *taskServer) do(route string, body io.Reader, headers ...string) *httptest.ResponseRecorder {
	method, path, _ := strings.Cut(route, " ")
	w, r := httptest.NewRecorder(), httptest.NewRequest(method, "http://localhost"+path, body)
	for i := 0; i < len(headers); i += 2 {
		r.Header.Set(headers[i], headers[i+1])
	}
	s.http.ServeHTTP(w, r)
	return w
}

func (s *taskServer) post(t *testing.T, route, schema string, body object) any {
	t.Helper()
	return s.conforms(t, schema, s.do(route, bytes.NewReader(encode(body))).Body.String())
}

type expectation struct {
	Query   string
	Texts   []string
	Vectors [][]float64
}

func expected(t *testing.T, model string) (e expectation) {
	must(0, json.Unmarshal(modeltest.Pipeline(t, model)["expected.json"], &e))
	return e
}

func TestEmbeddingsKeepTheirOrderAcrossTasks(t *testing.T) {
	s, want := newTaskServer(t), expected(t, "bert")
	var input []string
	for i := range 3 * taskTexts {
		input = append(input, want.Texts[i%3])
	}
	got := s.post(t, embed, "Embeddings", object{"model": "bert", "input": input})
	for i, d := range at(got, "data").([]any) {
		if v := at(d, "embedding 5").(float64); math.Abs(v-want.Vectors[i%3][5]) > 1e-4 {
			t.Fatalf("embedding %d has %v, want %v", i, v, want.Vectors[i%3][5])
		}
	}
	if at(got, "usage prompt_tokens") != float64(taskTexts*(6+31+3)) || at(got, "usage cost") == 0.0 {
		t.Errorf("got the usage %v", at(got, "usage"))
	}
	long := object{"model": "bert", "input": append(input, strings.Repeat("a ", 49))}
	if got := at(s.post(t, embed, "", long), "error"); at(got, "code") != "context_length_exceeded" ||
		!strings.Contains(fmt.Sprint(got), "input 96 has 51 tokens, but the model takes 50") {
		t.Errorf("got %v", got)
	}
	if long["truncate"] = true; at(s.post(t, embed, "Embeddings", long), "error") != nil {
		t.Error("a long text was not truncated on request")
	}
}

func TestRerankSortsByScore(t *testing.T) {
	s, want := newTaskServer(t), expected(t, "bert-reranker")
	got := at(s.post(t, "POST /v1/rerank", "Ranking", object{
		"model": "bert-reranker", "query": want.Query, "top_n": 2, "return_documents": true,
		"documents": []any{want.Texts[0], object{"text": want.Texts[1]}, want.Texts[2]},
	}), "results").([]any)
	previous := 1.0
	for _, r := range got {
		i, score := int(at(r, "index").(float64)), at(r, "relevance_score").(float64)
		if math.Abs(math.Log(score/(1-score))-want.Vectors[i][0]) > 1e-4 || score > previous ||
			at(r, "document text") != want.Texts[i] || len(got) != 2 {
			t.Errorf("got %v, want the best two of the logits %v", got, want.Vectors)
		}
		previous = score
	}
}

func TestTaskRefusals(t *testing.T) {
	s := newTaskServer(t)
	const rerank, ranker = "POST /v1/rerank", `{"model":"bert-reranker",`
	for _, c := range []struct {
		route, body string
		status      int
		want        string
	}{
		{chat, `{"model":"bert"}`, 400, "send its requests to /v1/embeddings"},
		{text, `{"model":"double"}`, 400, "/v2/models/double/infer"},
		{embed, `{"model":"whisper","input":"a"}`, 400, "/v1/audio/transcriptions"},
		{embed, `{"model":"bert","input":[60]}`, 400, "outside the vocabulary"},
		{embed, `{"model":"bert","input":"` + strings.Repeat("a", 200<<10) + `"}`, 400, "exceeds 192 KiB"},
		{rerank, ranker + `"documents":["a"]}`, 400, "query: must be"},
		{rerank, ranker + `"query":"a","documents":[` + strings.Repeat(`"a",`, maxTexts) + `"a"]}`, 400, "and 2048"},
		{rerank, ranker + `"query":"a","documents":["a",{}]}`, 400, "text 1 is empty"},
		{rerank, ranker + `"query":"a","documents":["a"],"top_n":0}`, 400, "top_n"},
		{"POST /v1/audio/transcriptions", `{}`, 400, "multipart/form-data"},
		{"GET /v1/models/whisper", "", 200, `"task":"transcription"`},
		{"GET /v2/models/bert/versions/1", "", 200, `{"datatype":"FP32","name":"last_hidden_state","shape":[-1,-1,8]}`},
		{"GET /v2/models/bert/config", "", 200, `"TYPE_INT64"`},
		{"GET /v2/models/bert/versions/2/ready", "", 404, `{"error":"no such version`},
		{"GET /v2/models/absent/ready", "", 404, `{"error":"\"absent\": no such model`},
		{"GET /v2/models/whisper", "", 400, "/v1/audio/transcriptions"},
		{"GET /v2/logging", "", 404, `{"error":"no route`},
		{"POST /v2/models/double/infer", `{}`, 400, `{"error":"input \"x\" is missing`},
		{"POST /v2/models/double/infer", strings.Repeat(" ", oip.MaxBody+1), 413, "exceeds 64 MiB"},
	} {
		w := s.do(c.route, strings.NewReader(c.body))
		if w.Code != c.status || !strings.Contains(w.Body.String(), c.want) {
			t.Errorf("%s %.60s: got %d %s, want %d %s", c.route, c.body, w.Code, w.Body, c.status, c.want)
		}
	}
}

// double sends 1 MiB of numbers, which takes several messages each way, and returns the cost.
func (s *taskServer) double(t *testing.T, key string) (status int, cost float64) {
	const n = 1 << 18
	x, y := make([]float32, n), make([]float32, n)
	for i := range x {
		x[i], y[i] = float32(i), float32(2*i)
	}
	header := fmt.Sprintf(`{"parameters":{"binary_data_output":true},"inputs":[{"name":"x","datatype":"FP32",`+
		`"shape":[%d],"parameters":{"binary_data_size":%d}}]}`, n, 4*n)
	var body bytes.Buffer
	packer := must(gzip.NewWriterLevel(&body, gzip.BestSpeed))
	packer.Write(must(binary.Append([]byte(header), binary.LittleEndian, x)))
	packer.Close()
	w := s.do("POST /v2/models/double/infer", &body, oip.LengthHeader, strconv.Itoa(len(header)),
		"Content-Encoding", "gzip", "Authorization", "Bearer "+key)
	if w.Code != 200 {
		return w.Code, 0
	}
	var response any
	must(0, json.Unmarshal(w.Body.Next(must(strconv.Atoi(w.Header().Get(oip.LengthHeader)))), &response))
	if !bytes.Equal(w.Body.Bytes(), must(binary.Append(nil, binary.LittleEndian, y))) {
		t.Error("the output is not twice the input")
	}
	return w.Code, at(response, "parameters cost").(float64)
}

func TestEndlessResultIsCutOff(t *testing.T) {
	s := newTaskServer(t)
	tamper := func(r *protocol.Reply) error {
		r.Events = []protocol.Event{{ID: 1, Kind: protocol.Read, Text: make([]byte, protocol.MaxBytes)}}
		return nil
	}
	s.tamper.Store(&tamper)
	if status, _ := s.double(t, ""); status != 503 {
		t.Errorf("got status %d, want 503", status)
	}
}

func TestTasksStopAtTheKeysCap(t *testing.T) {
	s := newTaskServer(t)
	key := must(s.keys.Add(apikey.Key{Name: "poor", Cap: 1}))
	for calls := 1; ; calls++ {
		if status, _ := s.double(t, key); status == 429 && calls > 1 {
			return
		} else if status != 200 || calls > 100 {
			t.Fatalf("call %d has status %d", calls, status)
		}
	}
}
