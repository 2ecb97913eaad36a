package dataset_test

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"idlemesh/gpu/model/gguf"
	"idlemesh/gpu/model/tokenizer"
	"idlemesh/gpu/model/train/dataset"
)

func TestReadNamesWhatIsWrong(t *testing.T) {
	const user = `{"role": "user", "content": "a"}`
	reply := func(fields string) string { return `{"messages": [` + user + `, {"role": "assistant"` + fields + `}]}` }
	for _, tc := range [][2]string{
		{`{"question": "Who pays?", "completion": " The tenant pays."}`, `unknown key "question"`},
		{`{"instruction": "a", "output": "b"}`, `["instruction" "output"]`},
		{`{"prompt": 1, "completion": "b"}`, "must be strings"},
		{`[{"prompt": "a", "completion": "b"}]`, "a JSON array"},
		{`{"prompt": "a",}`, "not a JSON object"},
		{`{"prompt": null, "completion": "b"}`, "must be strings"},
		{`{"messages": "a"}`, "must be a list"},
		{`{"messages": [` + user + `]}`, "no reply"},
		{`{"messages": [{"role": "human", "content": "a"}]}`, `message 1 has the role "human"`},
		{reply(`, "text": "b"`), `message 2: "content"`},
		{reply(`, "content": [{"type": "image_url"}]`), `message 2: "content"`},
		{reply(`, "content": "b", "weight": 0.5`), "want 0 or 1"},
		{reply(`, "content": "b", "weight": 0`), "no reply"},
		{`{"prompt": "a", "chosen": "b"}`, `"rejected" is missing`},
		{`{"prompt": "a", "chosen": "b", "rejected": 1}`, "must be strings or lists"},
		{`{"prompt": null, "chosen": "b", "rejected": "c"}`, `"prompt" must be`},
		{`{"question": "a", "chosen": "b", "rejected": "c"}`, `unknown key "question"`},
		{`{"chosen": [` + user + `], "rejected": [` + user + `]}`, `"chosen": the conversation has no reply`},
		{`{"prompt": "a", "chosen": "b", "rejected": "c"}`, "mixes preferences"},
	} {
		_, err := dataset.Read(strings.NewReader(`{"prompt": "", "completion": "b", "id": "x"}` + "\n" + tc[0]))
		if !errors.Is(err, dataset.ErrFormat) || !strings.HasPrefix(err.Error(), "line 2") ||
			!strings.Contains(err.Error(), tc[1]) {
			t.Errorf("%s: %v, want %q", tc[0], err, tc[1])
		}
	}
}

// load returns a tokenizer of bytes in which $ ends a reply, and the example in a line.
func load(t *testing.T, template, line string) (*tokenizer.Tokenizer, dataset.Example) {
	t.Helper()
	pieces := append(tokenizer.Bytes(), "$")
	pieces['$'] = "unused"
	tok, err := tokenizer.FromGGUF(gguf.New(nil, map[string]any{
		"tokenizer.ggml.model": "gpt2", "tokenizer.ggml.pre": "qwen2", "tokenizer.ggml.tokens": pieces,
		"tokenizer.ggml.merges": []string{}, "tokenizer.ggml.eos_token_id": int64(256),
		"tokenizer.ggml.token_type": append(make([]int64, 256), 3), "tokenizer.chat_template": template,
	}, nil), len(pieces))
	examples, unread := dataset.Read(strings.NewReader(line))
	if err != nil || unread != nil {
		t.Fatal(err, unread)
	}
	return tok, examples[0]
}

func TestReplyIsNotCutAtAnEndTokenInItsText(t *testing.T) {
	for reply, isRefused := range map[string]bool{"B$C": true, "B$ ": false} {
		tok, example := load(t, `{% for m in messages %}{{ m.content }}${% endfor %}`,
			`{"messages": [{"role": "user", "content": "a$a"}, {"role": "assistant", "content": "`+reply+`"}]}`)
		if got, err := dataset.NewEncoder(tok, 99).Sequences(example); (err != nil) != isRefused {
			t.Errorf("%q: got %v, %v", reply, got, err)
		}
	}
}

// encode returns the sequences of one line as text, in which a dot replaces each token that is not a target.
func encode(t *testing.T, template, line string, length int) (texts []string, truncated int) {
	t.Helper()
	tok, example := load(t, template, line)
	e := dataset.NewEncoder(tok, length)
	sequences, err := e.Sequences(example)
	if err != nil {
		t.Fatal(err)
	}
	for _, s := range sequences {
		text := "."
		for _, id := range s.Next {
			if id < 0 {
				text += "."
			}
			text += tok.Decode(0, id)
		}
		texts = append(texts, text)
	}
	return texts, e.Truncated
}

func TestLossCoversOnlyReplies(t *testing.T) {
	const (
		plain = `{% for m in messages %}<{{ m.content }}$ {% endfor %}{% if add_generation_prompt %}<{% endif %}`
		// Like Qwen 3's, this template writes the last reply differently from the earlier ones.
		rewriting = `{% for m in messages %}<{% if loop.last and m.role == 'assistant' %}T{% endif %}{{ m.content }}$` +
			`{% endfor %}{% if add_generation_prompt %}<{% endif %}`
		// Like Mistral's, this template adds text to the last message only if that is the user's.
		moving = `{% for m in messages %}{% if m.role == 'user' %}[{% if loop.last %}sys{% endif %}{{ m.content }}]` +
			`{% else %} {{ m.content }}${% endif %}{% endfor %}`
		calling = `{{ tools[0].name }}{% for m in messages %}{% if m.tool_calls %}{{ m.tool_calls[0].name }}` +
			`{% endif %}{{ m.content }}{% endfor %}`
		chat = `{"messages": [{"role": "user", "content": "a"}, {"role": "assistant", "content": "BC"},` +
			`{"role": "user", "content": "d"}, {"role": "assistant", "content": [{"type": "text", "text": "E"}]}]}`
		call = `{"tools": [{"name": "f"}], "prompt": null, "messages": [{"role": "user", "content": "a"},` +
			`{"role": "assistant", "content": null, "tool_calls": [{"name": "F"}]}]}`
		user, first     = `{"role": "user", "content": "a"}`, `{"role": "assistant", "content": "x"}`
		chosen, refused = `{"role": "assistant", "content": "B"}`, `{"role": "assistant", "content": "CD"}`
	)
	pair := func(prompt, before string) string {
		return `{` + prompt + `"chosen": [` + before + chosen + `], "rejected": [` + before + refused + `]}`
	}
	replies := []string{".....B$", ".....CD$"}
	for _, tc := range []struct {
		template, line    string
		length, truncated int
		want              []string
	}{
		{plain, chat, 99, 0, []string{".....BC$......E$"}},
		{plain, strings.Replace(chat, `"BC"`, `"BC", "weight": 0`, 1), 99, 0, []string{"..............E$"}},
		{plain, chat, 5, 1, []string{".....B"}},
		{plain, chat, 4, 1, nil},
		{rewriting, chat, 99, 0, []string{"....TBC$", "...........TE$"}},
		{moving, chat, 99, 0, []string{"...... BC$", "............. E$"}},
		{"", chat, 99, 0, []string{".BC$", ".....E$"}},
		{calling, call, 99, 0, []string{"..F$"}},
		{plain, `{"prompt": "ab", "completion": "C"}`, 99, 0, []string{"..C$"}},
		{plain, `{"prompt": "ab", "chosen": "C", "rejected": "DE"}`, 99, 0, []string{"..C$", "..DE$"}},
		{plain, `{"chosen": "aC", "rejected": "aD"}`, 99, 0, []string{".C$", ".D$"}},
		{plain, pair(`"prompt": [`+user+`], `, ""), 99, 0, replies},
		{plain, pair(`"prompt": "a", `, ""), 99, 0, replies},
		{plain, pair(`"prompt": "a", `, user+","), 99, 0, replies},
		{plain, pair("", user+","), 99, 0, replies},
		{plain, `{"prompt": [` + user + `], "chosen": "B", "rejected": "CD"}`, 99, 0, replies},
		{plain, pair("", user+","+first+","+user+","), 99, 0, []string{".............B$", ".............CD$"}},
		{plain, pair("", user+","), 4, 1, nil},
	} {
		got, truncated := encode(t, tc.template, tc.line, tc.length)
		if !slices.Equal(got, tc.want) || truncated != tc.truncated {
			t.Errorf("%s with %s:\n%q with %d truncated, want %q", tc.line, tc.template, got, truncated, tc.want)
		}
	}
}
