package openai

import (
	"encoding/json"
	"fmt"
	"net/http/httptest"
	"regexp"
	"strings"
	"testing"

	"idlemesh/cli/internal/serving/apikey"
)

const (
	turns = `{% for m in messages %}[{{ m.role }}]{{ m.content }}{% for c in m.tool_calls %}` +
		`<tool_call>{{ c.function.name }}` +
		`{% endfor %}{% endfor %}`
	chatTemplate = `{% if tools %}{{ tools | tojson }}{% endif %}` + turns +
		`{% if add_generation_prompt %}[assistant]` +
		`{% if enable_thinking is false %}<think></think>{% endif %}{% endif %}`
	osloCall = "\n" + `{"name": "weather", "arguments": {"city": `
	weather  = `{"name":"weather","parameters":{"type":"object","properties":{"city":{"type":"string"}},` +
		`"required":["city"]}}`

	hi          = `"messages":[{"role":"user","content":"hi"}]`
	withSystem  = `"messages":[{"role":"system","content":"French."},{"role":"user","content":"hi"}]`
	withWeather = hi + `,"tools":[{"type":"function","function":` + weather + `}]`
	// These tokens are a quote and the closing brackets, which end the values of a model without preferences.
	closing = `"seed":1,"max_tokens":300,"logit_bias":{"38":4,"97":3,"129":4}`
)

var scripts = map[string]scripted{
	"Qwen/Hello-0.6B:q8": {template: chatTemplate, pieces: []string{"Hel", "lo ", "EN", "D."}},
	"think": {
		template: chatTemplate,
		pieces:   []string{"<think>", "\nLet me see.\n", "</think>", "\n\nFour."},
	},
	"opened": {template: turns + "<think>\n", pieces: []string{"Hm.", "</think>", "Four."}},
	"muser": {template: chatTemplate, pieces: []string{
		"<think>", "Use <tool_call>.", "</think>", "\n\n<tool_call>", osloCall, `"Oslo"}}` + "\n", "</tool_call>",
		"\nWait.",
	}},
	"caller": {template: chatTemplate, pieces: []string{"<tool_call>", osloCall, `"Oslo"}}` + "\n", "</tool_call>"}},
	"coder": {template: chatTemplate, pieces: []string{
		"<tool_call>", "\n<function=weather>\n<parameter=city>\n42\n</parameter>\n</function>\n", "</tool_call>",
	}},
	"harmony": {
		template: `{{ reasoning_effort }}` +
			`{% for t in tools or [] %}{{ t.function.name + t.function.description }}{% endfor %}` +
			`{% for m in messages %}{{ m.thinking }}{{ m.content }}{% for c in m.tool_calls %}` +
			`<|channel|>commentary{{ c.function.name }}{% endfor %}{% endfor %}`,
		pieces: []string{
			"<|channel|>analysis<|message|>", "Hm.", "<|end|>", "<|start|>assistant<|channel|>commentary to=functions.weather",
			"<|message|>", `{"city":"Oslo"}`, "<|call|>", "<|return|>",
		},
	},
	"recursive": {
		template: `{% macro name(t) %}{{ t if t == 'string' else name([t]) }}{% endmacro %}{% for t in tools or [] %}` +
			`{% for key, p in t.function.parameters.properties | items %}{{ key }}{{ name(p.type) }}{% endfor %}` +
			`{% endfor %}` + turns,
	},
	"in-message": {template: `{{ messages[0].tools }}` + turns},
	"no-system":  {template: `{% for m in messages if m.role != 'system' %}[{{ m.role }}]{{ m.content }}{% endfor %}`},
	"refuser":    {template: `{{ raise_exception('no') if messages[0].role == 'system' }}` + turns},
	"named":      {template: turns, toolTemplate: `{{ tools[0].function.name }}{{ messages[0].content }}`},
	"inflating":  {template: `{{ 'x' * 600000 }}` + turns},
	"broken":     {template: `{% if x %}`},
}

// promptOf returns the prompt_tokens of a scripted model for a prompt: one token for each byte, and the BOS token.
func promptOf(text string) string { return fmt.Sprint(len(text) + 1) }

func schemaOf(a string) string {
	return hi + `,` + closing + `,"response_format":{"type":"json_schema","json_schema":{"strict":true,"schema":` +
		`{"type":"object","properties":{"a":` + a + `},"required":["a"]}}}`
}

// Each case lists paths in the response, each with a pattern for its value without the whitespace of JSON.
var cases = map[string]struct {
	route, model, fields string
	want                 []string
}{
	"template recursion": {
		chat, "recursive", strings.Replace(withWeather, `"string"`, `["string","null"]`, 1),
		[]string{"error message", ".*recursion is too deep", "error code", "invalid_value"},
	},
	"harmony": {chat, "harmony", withWeather + `,"reasoning_effort":"minimal"`, []string{
		"choices 0 message reasoning_content", "Hm.", "choices 0 finish_reason", "tool_calls",
		"choices 0 message tool_calls 0 function arguments", `{"city":"Oslo"}`,
		"usage prompt_tokens", promptOf("lowweatherweatherhi"),
	}},
	"harmony gets the reasoning before a call back": {
		chat, "harmony", `"messages":[{"role":"assistant","reasoning":"Hm.","tool_calls":[` +
			`{"function":{"name":"f","arguments":"{}"}}]}]`,
		[]string{"usage prompt_tokens", promptOf("Hm.<|channel|>commentaryf")},
	},
	"harmony always reasons": {
		chat, "harmony", hi + `,"reasoning_effort":"none"`, []string{"error message", ".*cannot switch reasoning off.*"},
	},
	"tools in a message": {
		chat, "in-message", withWeather, []string{"usage prompt_tokens", promptOf("[" + weather + "][system][user]hi")},
	},
	"tools in the prompt": {chat, "no-system", withWeather, []string{"usage prompt_tokens", `[23]\d\d`}},
	"system dropped": {
		chat,
		"no-system",
		withSystem,
		[]string{"usage prompt_tokens", promptOf("[user]French.\n\nhi")},
	},
	"system refused": {
		chat,
		"refuser",
		withSystem,
		[]string{"usage prompt_tokens", promptOf("[user]French.\n\nhi")},
	},
	"named template": {chat, "named", withWeather, []string{"usage prompt_tokens", promptOf("weatherhi")}},
	"a far too long prompt": {
		chat, "named", `"messages":[{"role":"user","content":"` + strings.Repeat("x", 20_000) + `"}]`,
		[]string{"error code", "context_length_exceeded", "error message", ".* has more; .*"},
	},
	"a template that multiplies the prompt": {
		chat, "inflating", hi, []string{"error code", "context_length_exceeded", "error message", ".* 512 KiB .*"},
	},
	"broken template": {chat, "broken", hi, []string{"error message", ".*line 1: expected {% endif %}.*"}},
	"thinking": {chat, "think", hi, []string{
		"choices 0 message reasoning_content", "Let me see.", "choices 0 message content", "Four.",
		"usage completion_tokens_details reasoning_tokens", "3",
	}},
	"thinking begun by the prompt": {chat, "opened", hi, []string{"choices 0 message reasoning_content", "Hm."}},
	"thinking switch": {
		chat, "caller", hi + `,"chat_template_kwargs":{"enable_thinking":false}`,
		[]string{"usage prompt_tokens", promptOf("[user]hi[assistant]<think></think>")},
	},
	"no effort": {
		chat, "caller", hi + `,"reasoning_effort":"none"`,
		[]string{"usage prompt_tokens", promptOf("[user]hi[assistant]<think></think>")},
	},
	"effort without reasoning": {
		chat,
		"named",
		hi + `,"reasoning_effort":"high"`,
		[]string{"error param", "reasoning_effort"},
	},
	"thinking part": {
		chat, "named", `"messages":[{"role":"assistant","content":[{"type":"thinking","thinking":"hm"},` +
			`{"type":"text","text":"x"}]}]`,
		[]string{"usage prompt_tokens", promptOf("[assistant]x")},
	},
	"image part": {
		chat, "named", `"messages":[{"role":"user","content":[{"type":"image_url"}]}]`, []string{"error message",
			`.*"image_url".*`},
	},
	"call between thought and text": {chat, "muser", withWeather, []string{
		"choices 0 message tool_calls 0 function arguments", `{"city": "Oslo"}`, "choices 0 message content", "Wait.",
		"choices 0 message reasoning_content", "Use <tool_call>.", "choices 0 finish_reason", "tool_calls",
	}},
	"call in XML": {
		chat,
		"coder",
		withWeather,
		[]string{"choices 0 message tool_calls 0 function arguments", `{"city": "42"}`},
	},
	"strict call": {
		chat, "caller", hi + `,` + closing +
			`,"parallel_tool_calls":false,"tools":[{"function":{"name":"weather","strict":true,` +
			`"parameters":{"type":"object","properties":{"zip":{"type":"integer"}},"required":["zip"]}}}]`,
		[]string{"choices 0 message tool_calls 0 function arguments", `{\s*"zip": ?-?\d+\s*}`},
	},
	"legacy functions": {
		chat, "caller", hi + `,"functions":[` + weather + `],"function_call":{"name":"weather"}`,
		[]string{
			"choices 0 message function_call arguments",
			`{"city": "Oslo"}`,
			"choices 0 finish_reason",
			"function_call",
		},
	},
	"schema of json_object": {
		chat, "named", hi + `,"response_format":{"type":"json_object",` +
			`"schema":{"properties":{"a":{"type":"boolean"}},"required":["a"]}}`,
		[]string{"choices 0 message content", ` ?{\s*"a": ?(true|false)\s*}`},
	},
	"schema after a thought": {
		chat, "think", schemaOf(`{"const":1}`),
		[]string{"choices 0 message reasoning_content", "Let me see.", "choices 0 message content", `{\s*"a": ?1\s*}`},
	},
	"prefill": {
		chat, "caller", `"messages":[{"role":"user","content":"hi"},{"role":"assistant","content":"Sure "}],` +
			`"continue_final_message":true,"add_generation_prompt":false`,
		[]string{"usage prompt_tokens", promptOf("[user]hi[assistant]Sure ")},
	},
	"guided_choice": {
		chat,
		"named",
		hi + `,"guided_choice":["a.","bé"]`,
		[]string{"choices 0 message content", `a\.|bé`},
	},
	"guided_regex": {text, "named", `"prompt":"a","guided_regex":"\\d{3}"`, []string{"choices 0 text", `\d{3}`}},
	"grammar":      {chat, "named", hi + `,"grammar":"root ::= x"`, []string{"error param", "grammar"}},
	"min_p":        {chat, "named", hi + `,"min_p":0.1`, []string{"error param", "min_p"}},
	"repetition_penalty": {
		text,
		"named",
		`"prompt":"a","repetition_penalty":1.1`,
		[]string{"error param", "repetition_penalty"},
	},
	"neutral values": {
		chat,
		"named",
		hi + `,"min_p":0.0,"repetition_penalty":1.0,"grammar":""`,
		[]string{"model", "named"},
	},
	"foreign tokens": {
		embed,
		"m",
		`"input":[[153,191]]`,
		[]string{"error message", ".*check_embedding_ctx_length=False.*"},
	},
	"own tokens": {embed, "m", `"input":[[153,191]],"model_tokens":true`, []string{"usage prompt_tokens", "2"}},
	"prefixItems": {
		chat, "named", schemaOf(`{"type":"array","prefixItems":[{"type":"boolean"},{"const":"a"}],"minItems":2,` +
			`"maxItems":2}`),
		[]string{"choices 0 message content", `.*\[\s*(true|false),\s*"a"\s*]\s*}`},
	},
	"format": {
		chat, "named", schemaOf(`{"type":"string","format":"date"}`), []string{"choices 0 message content",
			`.*"\d{4}-[01]\d-[0-3]\d"\s*}`},
	},
	"tuple": {
		chat, "named", schemaOf(`{"type":"array","items":[{"type":"boolean"},{"type":"null"}]}`),
		[]string{"choices 0 message content", `.*\[\s*((true|false)(,\s*null)?)?\s*]\s*}`},
	},
	"two patterns": {
		chat, "named", schemaOf(`{"type":"string","maxLength":4,"allOf":[{"pattern":"^a"},{"pattern":"b$"}]}`),
		[]string{"choices 0 message content", `.*: ?"a.*b"\s*}`},
	},
	"long string": {
		chat,
		"named",
		schemaOf(`{"type":"string","maxLength":65535}`),
		[]string{"choices 0 finish_reason", "stop"},
	},
	"unsupported keyword": {
		chat,
		"named",
		schemaOf(`{"contains":{}}`),
		[]string{"error message", ".* uses contains, .*"},
	},
	"twenty stops": {
		chat, "Qwen/Hello-0.6B:q8", hi + `,"stop":[` + strings.Repeat(`"x",`, 19) + `"END"]`,
		[]string{"choices 0 message content", "Hello "},
	},
	"twenty prompts": {
		text,
		"opened",
		`"prompt":[` + strings.Repeat(`"a",`, 19) + `"a"]`,
		[]string{"usage completion_tokens", "60"},
	},
	"name with a slash": {"GET /v1/models/Qwen/Hello-0.6B:q8", "", `"a":1`, []string{"id", "Qwen/Hello-0.6B:q8"}},

	"response": {responses, "think", `"input":"hi","instructions":"S"`, []string{
		"output 0 summary 0 text", "Let me see.", "output 1 content 0 text", "Four.", "status", "completed",
		"usage input_tokens", promptOf("[system]S[user]hi[assistant]"),
	}},
	"response with a call": {
		responses, "caller", `"tools":[{"type":"function",` + weather[1:] +
			`],"input":[{"role":"user","content":"hi"},` +
			`{"type":"function_call","call_id":"1","name":"weather","arguments":"{}"},` +
			`{"type":"function_call_output","call_id":"1","output":"x"}]`,
		[]string{"output 0 type", "function_call", "output 0 arguments", `{"city": "Oslo"}`},
	},
	"incomplete response": {
		responses,
		"think",
		`"input":"hi","max_output_tokens":2`,
		[]string{"incomplete_details reason", "max_output_tokens"},
	},
	"built-in tool": {
		responses,
		"think",
		`"input":"hi","tools":[{"type":"web_search"}]`,
		[]string{"error message", `.*"web_search".*`},
	},
	"message with a call": {
		messages, "muser", hi + `,"max_tokens":99,"thinking":{"type":"enabled","budget_tokens":50},` +
			`"tools":[{"name":"weather","input_schema":{}}]`,
		[]string{
			"content 0 thinking",
			"Use <tool_call>.",
			"content 1 input city",
			"Oslo",
			"content 2 text",
			"Wait.",
			"stop_reason",
			"tool_use",
		},
	},
	"thinking budget": {
		messages, "opened", hi + `,"max_tokens":11,"thinking":{"type":"enabled","budget_tokens":1}`,
		[]string{"content 0 thinking", "Hm.", "content 1 text", "Hm."},
	},
	"stop sequence": {
		messages, "Qwen/Hello-0.6B:q8", hi + `,"max_tokens":9,"stop_sequences":["END"]`,
		[]string{"stop_reason", "stop_sequence", "stop_sequence", "END", "content 0 text", "Hello "},
	},
	"message to no model": {messages, "none", hi + `,"max_tokens":9`, []string{"error type", "not_found_error"}},
	"count": {
		count, "named", `"system":[{"type":"text","text":"S"}],"messages":[{"role":"user","content":"` +
			strings.Repeat("x", 2000) +
			`"},{"role":"assistant","content":"Sure"}]`,
		[]string{"input_tokens", promptOf("[system]S[user]" + strings.Repeat("x", 2000) + "[assistant]Sure")},
	},
}

func TestCases(t *testing.T) {
	s := newServerWith(t, scripts)
	for name, tc := range cases {
		body := `{"model":"` + tc.model + `",` + tc.fields + `}`
		w, all := s.send(t, tc.route, "", body)
		for i := 0; i < len(tc.want); i += 2 {
			if got := fmt.Sprint(at(all[0], tc.want[i])); !regexp.MustCompile(`(?s)^(?:` + tc.want[i+1] + `)$`).
				MatchString(got) {
				t.Errorf("%s: %s is %q, want %s: %s", name, tc.want[i], got, tc.want[i+1], w.Body)
			}
		}
		if refused := strings.HasPrefix(tc.want[0], "error"); refused != (w.Code/100 == 4) || w.Code >= 500 {
			t.Errorf("%s: status %d", name, w.Code)
		} else if !refused && schemas[tc.route][0] != "" {
			s.conforms(t, schemas[tc.route][0], body)
		}
	}
}

func TestEachAPIStreamsReasoningCallsAndText(t *testing.T) {
	s := newServerWith(t, map[string]scripted{"muser": scripts["muser"]})
	for _, tc := range []struct{ route, fields, path, want string }{
		{chat, withWeather, "choices 0 delta",
			`{"content":"","role":"assistant"} {"reasoning_content":"Use <tool_call>."} ` +
				`{"tool_calls":[{"function":{"arguments":"{\"city\": ","name":"weather"},"index":0,` +
				`"type":"function"}]} ` +
				`{"tool_calls":[{"function":{"arguments":"\"Oslo\"}"},"index":0}]} {"content":"Wait."} {}`},
		{responses, `"input":"hi","tools":[{"type":"function",` + weather[1:] + `]`, "delta",
			`"Use <tool_call>." "" "{\"city\": " "\"Oslo\"}" "Wait."`},
		{messages, hi + `,"max_tokens":99,"tools":[{"name":"weather"}]`, "type", `"message_start" ` +
			`"content_block_start" "content_block_delta" "content_block_stop" ` +
			`"content_block_start" "content_block_delta" "content_block_delta" "content_block_delta" ` +
			`"content_block_stop" ` +
			`"content_block_start" "content_block_delta" "content_block_stop" "message_delta" "message_stop"`},
	} {
		var got []string
		_, all := s.send(t, tc.route, "", `{"model":"muser","stream":true,`+tc.fields+`}`)
		for _, event := range all {
			if v := at(event, tc.path); v != nil {
				got = append(got, regexp.MustCompile(`"id":"\w{9}",`).ReplaceAllString(string(encode(v)), ""))
			}
		}
		if strings.Join(got, " ") != tc.want {
			t.Errorf("%s:\n%s, want\n%s", tc.route, strings.Join(got, " "), tc.want)
		}
	}
}

func TestStreamsEndWithTheirOwnErrorShape(t *testing.T) {
	s := newServer(t)
	for route, path := range map[string][2]string{responses: {"response status", "failed"}, messages: {"error type",
		"rate_limit_error"}} {
		key := must(s.keys.Add(apikey.Key{Name: route, Cap: 5}))
		w, all := s.send(t, route, key, with(route, `"max_tokens":150,"stream":true,"logit_bias":{"2":-100,"1":-100}`))
		if w.Code != 200 || at(all[len(all)-1], path[0]) != path[1] {
			t.Errorf("%s: %d, %v", route, w.Code, all[len(all)-1])
		}
	}
}

func TestSchemaThatCannotBeEnforcedIsRefused(t *testing.T) {
	for schema, want := range map[string]int{`{"contains":{}}`: 400, `{"type":"string","format":"path"}`: 200} {
		w, _ := newServer(t).send(t, chat, "", `{"model":"m","max_tokens":1,"user":"u",`+hi+
			`,"response_format":{"type":"json_object","schema":`+schema+`}}`)
		if w.Code != want {
			t.Errorf("%s: %d, %s", schema, w.Code, w.Body)
		}
	}
}

func TestStoredResponsesBelongToTheirKey(t *testing.T) {
	s := newServerWith(t, map[string]scripted{"think": scripts["think"]})
	own, other := must(s.keys.Add(apikey.Key{Name: "own"})), must(s.keys.Add(apikey.Key{Name: "other"}))
	_, first := s.send(t, responses, own, `{"model":"think","input":"hi","instructions":"S"}`)
	id := at(first, "0 id").(string)
	for _, fields := range []string{
		`"previous_response_id":"` + id + `","input":"more"`,
		`"input":["hi",{"type":"item_reference","id":"` + at(first, "0 output 1 id").(string) + `"},"more"]`,
	} {
		_, next := s.send(t, responses, own, `{"model":"think",`+fields+`}`)
		if got := fmt.Sprint(at(next, "0 usage input_tokens")); got != promptOf(
			"[user]hi[assistant]Four.[user]more[assistant]",
		) {
			t.Errorf("%s: %v", fields, next)
		}
		if w, _ := s.send(t, responses, other, `{"model":"think",`+fields+`}`); w.Code != 404 {
			t.Errorf("another key: %d %s", w.Code, w.Body)
		}
	}
	for _, step := range []struct {
		method, key string
		want        int
	}{{"GET", other, 404}, {"DELETE", other, 404}, {"GET", own, 200}, {"DELETE", own, 200}, {"GET", own, 404}} {
		w, r := httptest.NewRecorder(), httptest.NewRequest(step.method, "http://localhost/v1/responses/"+id, nil)
		r.Header.Set("X-Api-Key", step.key)
		s.http.ServeHTTP(w, r)
		if w.Code != step.want || !json.Valid(w.Body.Bytes()) {
			t.Errorf("%+v: %d %s", step, w.Code, w.Body)
		}
	}
}

func TestOneKeyCannotDisplaceAnothersResponses(t *testing.T) {
	store := responseStore{owners: map[string]*storedResponses{}, limit: 4000}
	store.add("modest", "a", nil, nil)
	for i := range 100 {
		store.add("greedy", fmt.Sprint(i), nil, nil)
	}
	if store.get("modest", "resp_a") == nil || store.get("greedy", "resp_0") != nil ||
		store.get("greedy", "resp_99") == nil {
		t.Errorf("the wrong responses were dropped")
	}
}
