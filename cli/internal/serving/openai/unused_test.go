package openai

import (
	"net/http/httptest"
	"strings"
	"testing"
)

func TestEveryRouteRefusesWhatItWouldNotUse(t *testing.T) {
	s := newTaskServer(t)
	post := func(route, body string) *httptest.ResponseRecorder {
		return s.do("POST "+route, strings.NewReader(body))
	}
	tensor := `{"name":"x","datatype":"FP32","shape":[1],"data":[1]}`
	for want, w := range map[string]*httptest.ResponseRecorder{
		"prompt_name": post("/v1/embeddings",
			`{"model":"bert","input":"a","truncate_prompt_tokens":4,"prompt_name":"query","user":"u","task":null}`),
		"documents.title": post("/v1/rerank",
			`{"model":"bert-reranker","query":"a","documents":["b",{"text":"c","title":"d"}],"max_tokens_per_doc":1}`),
		"parameters.scale":  post("/v2/models/double/infer", `{"parameters":{"priority":1,"scale":2},"inputs":[`+tensor+`]}`),
		"hotwords":          s.upload("transcriptions", "file", hum(1), "hotwords", "mesh"),
		"prompt (repeated)": s.upload("transcriptions", "file", hum(1), "prompt", "", "prompt", "b"),
		"?limit":            s.do("GET /v1/models?limit=1", nil),
	} {
		if w.Code != 400 || !strings.Contains(w.Body.String(), want) {
			t.Errorf("got %d, want a refusal of %s: %.200s", w.Code, want, w.Body)
		}
	}
}

func TestOnlyHarmlessAndNamedFieldsAreDropped(t *testing.T) {
	a := API{Ignore: []string{"keep_alive"}}
	if err := a.refuseUnused([]string{"user", "messages.content.cache_control", "?beta", "keep_alive"}); err != nil {
		t.Error(err)
	}
	if a.refuseUnused([]string{"user", "max_token"}) == nil {
		t.Error("a mistyped limit is accepted")
	}
}

func TestSomeFieldsAreAcceptedOnlyWithANeutralValue(t *testing.T) {
	const tool = `{"name":"f","input_schema":{"type":"object"},"defer_loading":`
	const edit = `"context_management":{"edits":[{"type":"clear_thinking_20251015","keep":`
	for fields, isRefused := range map[string]bool{
		`"tools":[` + tool + `false}]`: false, `"tools":[` + tool + `false},` + tool + `true}]`: true,
		edit + `"all"}]}`: false, edit + `{"type":"thinking_turns","value":1}}]}`: true,
		`"speed":"fast","inference_geo":"global"`: false, `"inference_geo":"us"`: true,
	} {
		w, _ := newServer(t).send(t, messages, "", with(messages, fields))
		if strings.Contains(w.Body.String(), "is not supported") != isRefused {
			t.Errorf("%s: %.200s", fields, w.Body)
		}
	}
}

func TestEmptyValuesThatAskForSomethingAreRefused(t *testing.T) {
	for _, field := range []string{`"web_search_options":{}`, `"json_schema":{}`, `"thinking":false`} {
		if w, _ := newServer(t).send(t, chat, "", with(chat, field)); w.Code != 400 {
			t.Errorf("%s: got %d", field, w.Code)
		}
	}
}

// Agents send their history back as they have received it, with fields that describe it.
func TestHistoriesOfAgentsAreAccepted(t *testing.T) {
	const schema = `{"type":"object","properties":{}}`
	for route, fields := range map[string]string{
		chat: `"store":false,"parallel_tool_calls":true,"messages":[{"role":"user","name":"ann","content":"Hi"},` +
			`{"role":"assistant","content":"","refusal":"","annotations":[],"reasoning_content":"a","reasoning":"a",` +
			`"tool_calls":[{"id":"1","index":0,"type":"function","function":{"name":"f","arguments":"{}"}}]},` +
			`{"role":"tool","tool_call_id":"1","name":"f","content":"b"}],` +
			`"tools":[{"type":"function","function":{"name":"f","description":"d","strict":false,"parameters":` + schema + `}}]`,
		responses: `"store":false,"include":["reasoning.encrypted_content"],"prompt_cache_key":"k","truncation":"disabled",` +
			`"reasoning":{"summary":"auto"},"text":{"format":{"type":"text"}},"client_metadata":{"a":"b"},"input":[` +
			`{"type":"message","role":"user","content":[{"type":"input_text","text":"Hi"}]},` +
			`{"type":"reasoning","id":"r","summary":[],"encrypted_content":"x"},` +
			`{"type":"message","id":"m","status":"completed","role":"assistant","phase":"commentary",` +
			`"content":[{"type":"output_text","text":"a","annotations":[],"logprobs":[]}]},` +
			`{"type":"function_call","id":"c","call_id":"1","name":"f","arguments":"{}","status":"completed"},` +
			`{"type":"function_call_output","call_id":"1","output":"b"}],` +
			`"tools":[{"type":"function","name":"f","description":"d","strict":false,"parameters":` + schema + `}]`,
		messages: `"metadata":{"user_id":"u"},"system":[{"type":"text","text":"s","cache_control":{"type":"ephemeral"}}],` +
			`"messages":[{"role":"user","content":"Hi"},{"role":"assistant","content":[` +
			`{"type":"redacted_thinking","data":"x"},` +
			`{"type":"thinking","thinking":"a","signature":"s"},{"type":"text","text":"a","citations":[]},` +
			`{"type":"tool_use","id":"1","name":"f","input":{},"caller":{"type":"direct"}}]},` +
			`{"role":"user","content":[{"type":"tool_result","tool_use_id":"1","content":"b","is_error":false}]}],` +
			`"tools":[{"name":"f","description":"d","input_schema":` + schema + `,"cache_control":{"type":"ephemeral"}}]`,
	} {
		w, _ := newServer(t).send(t, route+"?beta=true", "", with(route, fields))
		if strings.Contains(w.Body.String(), "ignore-field") {
			t.Errorf("%s: %.200s", route, w.Body)
		}
	}
}
