package openai

import (
	"encoding/json"
	"fmt"
	"runtime"
	"strings"
	"testing"

	"idlemesh/cli/internal/serving/internal/output"
)

// allocated returns the MiB that f allocates, which unlike its time does not depend on the machine's load.
func allocated(f func()) uint64 {
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	f()
	runtime.ReadMemStats(&after)
	return (after.TotalAlloc - before.TotalAlloc) >> 20
}

func TestHistoryIsLinearInItsItems(t *testing.T) {
	store := &responseStore{owners: map[string]*storedResponses{}, limit: maxStoredBytes}
	store.add("", "A", nil, encode(object{"instructions": strings.Repeat("i", 64<<10), "output": []object{
		{"type": "message", "id": "msg_A_0", "role": "assistant", "content": "short"},
		{"type": "message", "id": "msg_A_1", "role": "assistant", "content": strings.Repeat("x", 16<<10)},
	}}))
	thought := `{"type":"reasoning","summary":[{"type":"summary_text","text":"` + strings.Repeat("r", 100) + `"}]}`
	for text, refused := range map[string]bool{
		`{"type":"function_call","name":"f"}`: false,
		thought:                               false,
		`{"type":"item_reference","id":"msg_A_0"}`: false,
		`{"type":"item_reference","id":"msg_A_1"}`: true,
	} {
		var q responsesRequest
		if err := json.Unmarshal([]byte("["+strings.Repeat(text+",", 3000)+`"Hi"]`), &q.Input); err != nil {
			t.Fatal(err)
		}
		var err error
		if n := allocated(func() { _, err = q.history(store, "") }); n > 32 || (err != nil) != refused {
			t.Errorf("%.50s: allocated %d MiB, with the error %v", text, n, err)
		}
	}
}

func TestContinuingAResponseLeavesItUnchanged(t *testing.T) {
	store := &responseStore{owners: map[string]*storedResponses{}, limit: maxStoredBytes}
	call := func(name string) item { return item{Type: "function_call", Name: name} }
	first := responsesRequest{Input: []item{call("a"), call("b"), call("c")}}
	store.add("", "A", must(first.history(store, "")), []byte("{}"))
	left := must((&responsesRequest{Previous: "resp_A", Input: []item{call("left")}}).history(store, ""))
	must((&responsesRequest{Previous: "resp_A", Input: []item{call("right")}}).history(store, ""))
	if calls := left[0].Calls; len(calls) != 4 || calls[3].Name != "left" {
		t.Errorf("the calls are %v", calls)
	}
}

func TestStrictToolsShareOneWorkLimit(t *testing.T) {
	check := func(n int, schema func(i int) string) (mebibytes uint64, err error) {
		var p plan
		for i := range n {
			p.syntax.Tools = append(p.syntax.Tools,
				output.Tool{Name: fmt.Sprint("f", i), Strict: true, Parameters: []byte(schema(i))})
		}
		mebibytes = allocated(func() { _, _, err = p.grammar(&generation{}, output.Constraint{}) })
		return mebibytes, err
	}
	costly := func(i int) string {
		return fmt.Sprintf(`{"properties":{"a":{"type":"string","pattern":"^[ab]*a[ab]{9}$","minLength":%d}}}`, 60+i)
	}
	one, err := check(1, costly)
	if err != nil {
		t.Fatal(err)
	}
	if all, err := check(500, costly); all > 100*max(one, 1) {
		t.Errorf("one tool allocates %d MiB, and 500 allocate %d: %v", one, all, err)
	}
	_, err = check(9, func(i int) string {
		if i == 6 {
			return `{"contains":{}}`
		}
		return `{"type":"object"}`
	})
	if text := fmt.Sprint(err); !strings.Contains(text, "function f6: ") || !strings.Contains(text, "contains") {
		t.Errorf("the error is %v", err)
	}
}
