package openai

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net/http/httptest"
	"reflect"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/santhosh-tekuri/jsonschema/v6"
	"go.yaml.in/yaml/v3"

	"idlemesh/cli/internal/serving/apikey"
	"idlemesh/cli/internal/serving/catalogue"
	"idlemesh/cli/internal/serving/replica"
	"idlemesh/cli/internal/serving/web"
	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/batching"
	"idlemesh/gpu/model/gguf"
	"idlemesh/gpu/model/llm"
	"idlemesh/gpu/model/modeltest"
	"idlemesh/gpu/model/protocol"
	"idlemesh/ledger/record"
)

const template = `{% if tools %}{% for t in tools %}{{ t.function.name }};{% endfor %}{% endif %}` +
	`{% for m in messages %}{{ m.role }}: {{ m.content }}` +
	`{% if m.tool_calls and m.tool_calls[0].function.arguments.n != 1 %}{{ raise_exception('n is not 1') }}` +
	`{% endif %}{% endfor %}`

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// A server serves two models: "m", whose engine runs in this process, and "cold", which never starts.
type server struct {
	API
	http    *web.Server
	keys    apikey.Store
	schemas *jsonschema.Compiler
}

// compiling guards the compilers of schemas, which are not safe for concurrent use.
var compiling sync.Mutex

func document() (doc object) {
	if err := yaml.Unmarshal(description, &doc); err != nil {
		panic(err)
	}
	return doc
}

// launcher runs each replica's engine in this process. A model without a file never starts.
func launcher(t testing.TB, files map[string][]byte) replica.Launcher {
	batches := map[string]*llm.Batch{}
	for name, file := range files {
		batches[name] = must(llm.OpenBatch(modeltest.NewDevice(t, file), "model", func(string) (*io.SectionReader,
			error) {
			return io.NewSectionReader(bytes.NewReader(file), 0, int64(len(file))), nil
		}, llm.BatchLimits{Texts: 4, Context: contextOf(name), Cache: 4 * contextOf(name)}))
		batches[name].Reference = kernel.Reference{FLOPS: 1e10}
	}
	wait := func(ctx context.Context) error {
		<-ctx.Done()
		return ctx.Err()
	}
	return func(ctx context.Context, m *catalogue.Entry, _ []record.NodeID) (replica.Job, error) {
		b := batches[m.Name]
		if b == nil {
			return replica.Job{}, wait(ctx)
		}
		e := batching.New(b, func() uint64 { return 0 })
		return replica.Job{Rate: record.Credit, Escrow: 99 * record.Credit, Renew: time.Now().Add(time.Hour),
			Wait: wait, Stop: func() {},
			Call: func(_ context.Context, call []byte) ([]byte, error) {
				return protocol.Encode(e.Answer(must(protocol.Decode[protocol.Call](call)))), b.Err
			}}, nil
	}
}

func contextOf(model string) int {
	if model == "m" {
		return 200
	}
	return 1024
}

// A scripted model writes the given pieces, whatever the prompt.
type scripted struct {
	template, toolTemplate string
	pieces                 []string
}

func newServer(t testing.TB) *server { return newServerWith(t, nil) }

func newServerWith(t testing.TB, scripts map[string]scripted) *server {
	entries := []catalogue.Entry{
		{Name: "m", Hash: "0123456789ab", Template: template, Batch: 4, Context: 200},
		{Name: "cold", Batch: 1},
	}
	var file bytes.Buffer
	m := modeltest.Small("llama", gguf.Q8)
	m.Values = object{"tokenizer.chat_template": template}
	m.Write(&file)
	files := map[string][]byte{"m": file.Bytes()}
	for name, script := range scripts {
		var file bytes.Buffer
		modeltest.WriteScripted(&file, object{
			"tokenizer.chat_template": script.template, "tokenizer.chat_template.tool_use": script.toolTemplate,
			"tokenizer.ggml.add_space_prefix": false,
		}, script.pieces...)
		files[name] = file.Bytes()
		entries = append(entries, catalogue.Entry{Name: name, Hash: "0123456789ab",
			Template: script.template, ToolTemplate: script.toolTemplate, Batch: 4, Context: contextOf(name)})
	}
	return serverOf(t, entries, files)
}

func serverOf(t testing.TB, entries []catalogue.Entry, files map[string][]byte) *server {
	s, log := &server{keys: apikey.In(t.TempDir()), schemas: jsonschema.NewCompiler()}, slog.New(slog.DiscardHandler)
	s.API = API{Pool: replica.New(func() []catalogue.Entry { return entries }, launcher(t, files),
		replica.Config{Log: log}),
		Meter: apikey.NewMeter(s.keys), Price: func(replica.Status) float64 { return 1 }, Log: log}
	s.Batches = must(OpenBatches(BatchConfig{
		API: s.API, Dir: t.TempDir(), Keys: s.keys,
		OnDemand: func(_ *catalogue.Entry, _, completion int) float64 { return float64(completion) },
	}))
	s.http = must(web.Listen("0", web.Config{Keys: s.keys}))
	s.http.Close()
	s.Mount(s.http)
	s.schemas.AddResource("openapi.json", document())
	var run sync.WaitGroup
	ctx := t.Context() // Get the context now, because a fuzz test may not call Context once its target is running.
	run.Go(func() { s.Pool.Run(ctx) })
	run.Go(func() { s.Batches.Run(ctx) })
	t.Cleanup(run.Wait)
	s.Pool.Submit("cold", "", make([]protocol.Request, 64), nil) // These requests fill the queue of "cold".
	return s
}

// The "at" helper looks up a space-separated path of keys and indices in a JSON value.
func at(v any, path string) any {
	for step := range strings.FieldsSeq(path) {
		if list, ok := v.([]any); ok && int(step[0]-'0') < len(list) {
			v = list[step[0]-'0']
		} else {
			o, _ := v.(object)
			v = o[step]
		}
	}
	return v
}

func (s *server) conforms(t *testing.T, schema, text string) (v any) {
	t.Helper()
	err := json.Unmarshal([]byte(text), &v)
	if at(v, "type") == "error" && at(v, "sequence_number") == nil {
		schema = "MessagesError"
	} else if at(v, "error") != nil && at(v, "custom_id") == nil {
		schema = "Error"
	}
	if err == nil && schema != "" {
		compiling.Lock()
		defer compiling.Unlock()
		err = s.schemas.MustCompile("openapi.json#/components/schemas/" + schema).Validate(v)
	}
	if err != nil {
		t.Errorf("%.300s: %v", text, err)
	}
	return v
}

const (
	chat, text, embed          = "POST /v1/chat/completions", "POST /v1/completions", "POST /v1/embeddings"
	responses, messages, count = "POST /v1/responses", "POST /v1/messages", "POST /v1/messages/count_tokens"
)

// schemas names the schemas of each route's request, response and events.
var schemas = map[string][3]string{
	chat: {"ChatRequest", "Completion", "Completion"}, text: {"TextRequest", "Completion", "Completion"},
	embed: {"EmbedRequest", "Embeddings"}, "GET /v1/models": {1: "Models"}, "GET /v1/models/m": {1: "Model"},
	responses: {"ResponsesRequest", "Response", "ResponseEvent"}, count: {"MessagesRequest", "TokenCount"},
	messages: {"MessagesRequest", "MessagesResponse", "MessagesEvent"}, "POST /v1/batches": {"BatchRequest", "Batch"},
}

// send makes a request and returns the body or chunks of the response, validated against openapi.yaml.
func (s *server) send(t *testing.T, route, key, body string) (w *httptest.ResponseRecorder, all []any) {
	t.Helper()
	method, path, _ := strings.Cut(route, " ")
	w, r := httptest.NewRecorder(), httptest.NewRequest(method, "http://localhost"+path, strings.NewReader(body))
	r.Header.Set("Authorization", "Bearer "+key)
	s.http.ServeHTTP(w, r)
	for line := range strings.Lines(w.Body.String()) {
		line, isEvent := strings.CutPrefix(strings.TrimSpace(line), "data: ")
		if isEvent && line != "[DONE]" {
			all = append(all, s.conforms(t, schemas[route][2], line))
		} else if strings.HasPrefix(line, "{") {
			all = append(all, s.conforms(t, schemas[route][1], line))
		}
	}
	return w, all
}

// The "with" helper returns a request body that is valid for every route and has the given additional fields.
func with(route, fields string) string {
	const question = `[{"role":"user","content":"a question of more than a page"}]`
	defaults := map[string]string{
		chat:      `"seed":1,"max_tokens":8,"messages":` + question,
		messages:  `"seed":1,"max_tokens":8,"messages":` + question,
		text:      `"seed":1,"max_tokens":8,"prompt":"a"`,
		responses: `"seed":1,"max_tokens":8,"input":"a"`,
		embed:     `"input":"a"`,
	}
	return merged(`"model":"m"`, defaults[route], fields)
}

// merged returns a JSON object with some members, of which later ones replace earlier ones.
func merged(members ...string) string {
	all := map[string]json.RawMessage{}
	for _, m := range members {
		must(0, json.Unmarshal([]byte("{"+m+"}"), &all))
	}
	return string(must(json.Marshal(all)))
}

const tools = `"max_tokens":150,"tools":[{"function":{"name":"other"}},{"function":{"name":"f",` +
	`"parameters":{"properties":{"n":{"$ref":"#/$defs/n"}},"required":["n"],"$defs":{"n":{"const":1}}}}}]`

var requests = []struct {
	route, fields string
	status        int
	path, want    string
}{
	{"GET /v1/models", ``, 200, "data 1 id", "m"},
	{"GET /v1/models/m", ``, 200, "context_length", "200"},
	{"GET /v1/models/x", ``, 404, "error code", "model_not_found"},
	{"POST /chat/completions", ``, 404, "error code", "unknown_url"},
	{chat, `"n":3,"user":"x","logit_bias":{"300":100}`, 200, "usage completion_tokens", "24"},
	{chat, `"max_completion_tokens":2,"logit_bias":{"300":100}`, 200, "choices 0 message content", " w300 w300"},
	{chat, `"logit_bias":{"2":100}`, 200, "choices 0 finish_reason", "stop"},
	{chat, `"logit_bias":{"300":100},"stop":"0 w"`, 200, "choices 0 message content", " w30"},
	{
		chat, `"logit_bias":{"300":100},"logprobs":true,"top_logprobs":2`, 200,
		"choices 0 logprobs content 7 top_logprobs 0 token", " w300",
	},
	{chat, `"stream":true,"stream_options":{"include_usage":true}`, 200, "usage completion_tokens", "8"},
	{chat, tools + `,"tool_choice":{"function":{"name":"f"}}`, 200, "choices 0 message tool_calls 0 function name",
		"f"},
	{chat, tools + `,"tool_choice":"required","stream":true`, 200, "choices 0 finish_reason", "tool_calls"},
	{
		chat, `"messages":[{"role":"assistant","content":null,"tool_calls":[{"id":"1","type":"function",` +
			`"function":{"name":"f","arguments":"{\"n\":1}"}}]}]`,
		200, "model", "m",
	},
	{chat, `"messages":[{"role":"assistant","tool_calls":[{}]}]`, 400, "error code", "invalid_value"},
	{chat, `"model":"cold",` + tools, 400, "error param", "tools"},
	{chat, `"model":"cold"`, 429, "error code", "rate_limit_exceeded"},
	{chat, `"model":"x"`, 404, "error code", "model_not_found"},
	{chat, `"temperature":"hot"`, 400, "error param", "temperature"},
	{chat, `"n":0`, 400, "error param", "n"},
	{chat, `"logit_bias":{"512":1}`, 400, "error code", "invalid_value"},
	{chat, `"messages":[{"role":"user","content":[{"type":"image_url"}]}]`, 400, "error param", "messages"},
	{
		chat, `"response_format":{"type":"json_schema","json_schema":{"schema":{"$ref":"#"}}}`, 400,
		"error code", "invalid_value",
	},
	{text, `"prompt":["a","b"],"echo":true,"max_tokens":1,"logit_bias":{"300":100}`, 200, "choices 1 text", "b w300"},
	{text, `"prompt":[1,5,6],"logprobs":2,"logit_bias":{"300":100}`, 200, "choices 0 logprobs text_offset 2", "10"},
	{text, `"stream":true,"prompt":"` + strings.Repeat("x", 200) + `"`, 400, "error code", "context_length_exceeded"},
	{embed, `"input":["a","b","c","d","e"],"encoding_format":"base64"`, 200, "usage prompt_tokens", "15"},
	{embed, `"dimensions":3`, 200, "data 0 embedding 3", "<nil>"},
	{embed, `"input":[]`, 400, "error param", "input"},
}

func TestRequests(t *testing.T) {
	s := newServer(t)
	for _, tc := range requests {
		w, all := s.send(t, tc.route, "", with(tc.route, tc.fields))
		if got := fmt.Sprint(at(all[len(all)-1], tc.path)); w.Code != tc.status || got != tc.want ||
			(w.Code == 429) != (w.Header().Get("Retry-After") != "") {
			t.Errorf("%s %s: %d %s; want %d and %s %q",
				tc.route, tc.fields, w.Code, w.Body, tc.status, tc.path, tc.want)
		}
		if tc.status == 200 && tc.fields != "" {
			s.conforms(t, schemas[tc.route][0], with(tc.route, tc.fields))
		}
	}
	for size, want := range map[int]int{replica.MaxRequest: 400, maxBody: 413} {
		if w, _ := s.send(t, text, "", with(text, `"prompt":"`+strings.Repeat("x", size)+`"`)); w.Code != want {
			t.Errorf("a prompt of %d bytes: %d, want %d", size, w.Code, want)
		}
	}
}

func TestOpenAPINamesRoutesAndFields(t *testing.T) {
	doc, routes := document(), API{}.routes()
	maps.Copy(routes, new(Batches).routes())
	for path, methods := range doc["paths"].(object) {
		for method := range methods.(object) {
			route := strings.ToUpper(method) + " " + strings.Replace(path, "{model}", "{model...}", 1)
			if routes[route] == nil && method != "parameters" {
				t.Errorf("%s does not exist", route)
			}
			delete(routes, route)
		}
	}
	for route := range routes {
		t.Errorf("%s is not described", route)
	}
	for name, v := range (object{
		"ChatRequest": chatRequest{}, "TextRequest": textRequest{}, "ResponsesRequest": responsesRequest{},
		"MessagesRequest": messagesRequest{}, "EmbedRequest": embedRequest{}, "RerankRequest": rerankRequest{},
		"BatchRequest": batchRequest{}, "ImageRequest": imageRequest{},
	}) {
		var read, described []string
		for _, f := range reflect.VisibleFields(reflect.TypeOf(v)) {
			if !f.Anonymous {
				read = append(read, f.Tag.Get("json"))
			}
		}
		for name := name; name != ""; {
			schema := at(doc, "components schemas "+name).(object)
			described = slices.AppendSeq(described, maps.Keys(schema["properties"].(object)))
			name, _ = schema["$ref"].(string)
			name = strings.TrimPrefix(name, "#/components/schemas/")
		}
		slices.Sort(read)
		slices.Sort(described)
		if !slices.Equal(read, described) {
			t.Errorf("%s has %q, the handler reads %q", name, described, read)
		}
	}
}

func TestKeys(t *testing.T) {
	s := newServer(t)
	a, b := must(s.keys.Add(apikey.Key{Name: "a", Models: []string{"m"}})),
		must(s.keys.Add(apikey.Key{Name: "b", Cap: 10}))
	for i, key := range []string{a, a, b} {
		if _, all := s.send(t, chat, key,
			with(chat, `"n":1`)); (at(all, "0 usage prompt_tokens_details cached_tokens") != 0.0) != (i == 1) {
			t.Errorf("request %d: %v", i, all)
		}
	}
	_, list := s.send(t, "GET /v1/models", a, "")
	if w, _ := s.send(t, chat, a, with(chat, `"model":"cold"`)); w.Code != 403 || len(at(list, "0 data").([]any)) != 1 {
		t.Errorf("a model that is not allowed: %d, %v", w.Code, list)
	}
	_, all := s.send(t, chat, b, with(chat, `"n":4,"max_tokens":150,"stream":true`))
	if w, _ := s.send(t, embed, b, with(embed, "")); w.Code != 429 || len(all) < 2 ||
		at(all[len(all)-1], "error code") != "insufficient_quota" {
		t.Errorf("over the cap: %v, then %d", all[len(all)-1], w.Code)
	}
}

func FuzzRequest(f *testing.F) {
	for _, tc := range requests[4:12] {
		f.Add(with(tc.route, tc.fields))
	}
	s := newServer(f)
	f.Fuzz(func(t *testing.T, body string) {
		for _, route := range []string{chat, text, embed, responses, messages, count} {
			if w, _ := s.send(t, route, "", body); w.Code >= 500 {
				t.Errorf("%s: %s", route, w.Body)
			}
		}
	})
}
