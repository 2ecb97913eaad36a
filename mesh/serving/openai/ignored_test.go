package openai

import (
	"fmt"
	"net/http/httptest"
	"strings"
	"testing"
)

func TestEveryRouteNamesWhatItIgnores(t *testing.T) {
	s := newTaskServer(t)
	post := func(route, body string) *httptest.ResponseRecorder {
		return s.do("POST "+route, strings.NewReader(body))
	}
	tensor := `{"name":"x","datatype":"FP32","shape":[1],"data":[1]}`
	for want, w := range map[string]*httptest.ResponseRecorder{
		`"prompt_name" "truncate_prompt_tokens"`: post("/v1/embeddings",
			`{"model":"bert","input":"a","truncate_prompt_tokens":4,"prompt_name":"query","user":"u","task":null}`),
		`"documents.title" "max_tokens_per_doc"`: post("/v1/rerank",
			`{"model":"bert-reranker","query":"a","documents":["b",{"text":"c","title":"d"}],"max_tokens_per_doc":1}`),
		`"parameters.priority"`: post("/v2/models/double/infer", `{"parameters":{"priority":1},"inputs":[`+tensor+`]}`),
		`"hotwords" "prompt (repeated)"`: s.upload("transcriptions",
			"file", hum(1), "hotwords", "mesh", "prompt", "", "prompt", "b"),
		`"?limit"`: s.do("GET /v1/models?limit=1", nil),
	} {
		if got := strings.Join(w.Header().Values(ignoredHeader), " "); w.Code != 200 || got != want {
			t.Errorf("got %d and %s, want %s: %.200s", w.Code, got, want, w.Body)
		}
	}
}

func TestNestedFieldsAreNamedUpToALimit(t *testing.T) {
	s := newServer(t)
	const start = `{"model":"m","max_tokens":1,"messages":[{"role":"user","weight":0,` +
		`"content":[{"type":"text","text":"Hi","cache_control":{}}]}]`
	w, _ := s.send(t, chat, "", start+"}")
	if got := fmt.Sprint(w.Header().Values(ignoredHeader)); w.Code != 200 || got != `["messages.weight"]` {
		t.Errorf("%d, %s", w.Code, got)
	}
	body := start
	for i := range 2 * maxIgnored {
		body += fmt.Sprintf(`,"x%d":1`, i)
	}
	w, _ = s.send(t, chat, "", body+"}")
	if got := w.Header().Values(ignoredHeader); len(got) != maxIgnored+1 || got[maxIgnored] != `"and more"` {
		t.Errorf("%d, %s", w.Code, got)
	}
}
