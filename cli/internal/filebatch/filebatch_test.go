package filebatch

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"testing/fstest"

	"golang.org/x/text/encoding/charmap"
)

func write(t *testing.T, name, content string) string {
	path := filepath.Join(t.TempDir(), name)
	if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func TestReadTexts(t *testing.T) {
	for _, tc := range []struct{ ext, column, content, want string }{
		{"csv", "", "id,text\n1,\"a,\nb\"\n\n,\n2,5\" disk", "2=a,\nb;5 bad;6=5\" disk;"},
		{"csv", "", "id,text\n1, a \n2,\"b\nc, d\"\n", "2= a ;3=b\nc, d;"},
		{"csv", "", "text\na, b\n\nc,\n\"d\"\"\ne\"\n\n", "2=a, b;3 bad;4=c,;5=d\"\ne;"},
		{"tsv", "", "id\ttext\n1\t\"a\n2\tb\"\n", "line 2: a quote may start .*"},
		{"tsv", "", "text\tn\n\"a\t1\nb\"\t2\nc\n", "line 2: a quote may start .*"},
		{"csv", "", "text,\"a, b\"\n x ,1\n", "2= x ;"},
		{"tsv", "", "id\ttext\n1\t\"a\nb\"\n", "2=a\nb;"},
		{"tsv", "", "id\ttext\n1\t\"a\" b\n2\t\"c\"\n", `2="a" b;3="c";`},
		{"tsv", "", "text\n\"a\nb\"\"\"\n", "2=a\nb\";"},
		{"jsonl", "", `{"text":"a","text":"b"}`, "1 bad;"},
		{"CSV", "", "\uFEFFsep=;\r\nid; Text ;\r\n1;a, b;\r\n", "3=a, b;"},
		{"tsv", "body", "a\tbody\r\tx\r", "2=x;"},
		{"csv", "", "id,text\n1,\"open\n2,b\n3,c,d\n4\n5,\nid,text\n6,\"é\"", "2 bad;3=b;4 bad;5 bad;6 bad;7 bad;8=é;"},
		{"csv", "", "kind;body\ntext;a\n", `no column .*\["kind" "body"\].*`},
		{"csv", "", "# exported\n# of items,text\n1,a\n2,b\n", "3=a;4=b;"},
		{"csv", "", "# id,text\ntext,id\na,1\n", "3=a;"},
		{"csv", "", "# ID, text\nid,body\n1,a\n", `no column .*\["id" "body"\].*`},
		{"csv", "", "prompt,text\na,b\n", "both .*"},
		{"csv", "", "", ".*start the file with a header"},
		{"jsonl", "", "{\"text\":\"a\"}\n\"é\"\n{\n{\"text\":1}\n{}", "1=a;2=é;3 bad;4 bad;5 bad;"},
		{"txt", "", "\xff\xfe\xe9\x00\n\x00\n\x00b\x00", "1=é;3=b;"},
		{"csv", "", "text\r\nCaf\xe9 \x80\r\n", "line 2: the text is not UTF-8.*--encoding"},
		{"csv", "", "Reviews, 2026\n\nid,n,text\n1,2,a\n", "skipped 1;4=a;"},
		{"csv", "", "Text\nid,text\n1,a\n2,b\n", "line 1 may be a title above the header on line 2.*"},
		{"csv", "body", "Body;\n2026;\n\nbody;id\na;1\n", "line 1 may be a title above the header on line 4.*"},
		{"tsv", "", "Input\nid\ttext\n1\ta\n", "line 1 may be a title .*"},
		{"csv", "", "text\n\"id,text\"\n1,a\n", "2=id,text;3=1,a;"},
		{"csv", "", "text\nprompt, polite\nslow\nrude\na, b\n", "2=prompt, polite;3=slow;4=rude;5=a, b;"},
		{"txt", "", "a\x00b\x00", ".*not text.*"},
		{"txt", "text", "a", ".*no columns.*"},
		{"xlsx", "", "PK", ".*pass a .csv.*"},
	} {
		var got strings.Builder
		items, err := ReadTexts(write(t, "in."+tc.ext, tc.content), tc.column, nil,
			func(label, text string) {
				if label == "skipped" {
					fmt.Fprintf(&got, "skipped %.1s;", text)
				}
			})
		if err != nil {
			got.WriteString(err.Error())
		}
		for _, item := range items {
			if item.Err != nil {
				fmt.Fprintf(&got, "%d bad;", item.Line)
			} else {
				fmt.Fprintf(&got, "%d=%s;", item.Line, item.Text)
			}
		}
		if !regexp.MustCompile("^" + tc.want + "$").MatchString(got.String()) {
			t.Errorf("%q: got %q, want %q", tc.content, &got, tc.want)
		}
	}
}

func TestJSONArrayIsNamedWithItsConversion(t *testing.T) {
	for _, content := range []string{`[{"text":"a"}]`, "[\n{\"text\":\"a\"}\n]\n"} {
		items, err := ReadTexts(write(t, "in.jsonl", content), "", nil, func(_, _ string) {})
		if err != nil || len(items) == 0 || !strings.Contains(fmt.Sprint(items[0].Err), "JSON array; write one value") {
			t.Errorf("%q: got %v, %v", content, items, err)
		}
	}
}

func TestWhatIsLeftOutIsNamed(t *testing.T) {
	for _, tc := range []struct{ ext, content, want string }{
		{"csv", "text\na\n", ""},
		{"csv", "id;text;note\n1;a;\n2;b;c\n", `unused: .*: "id", "note" \(1 of 2 items\)`},
		{"jsonl", `{"prompt":"a","system":"b","x":null}`, `unused: .*: "system"`},
		{"csv", "text,a,b\n\"one\ntwo, three\"\n", ""},
	} {
		got := ""
		_, err := ReadTexts(write(t, "in."+tc.ext, tc.content), "", nil,
			func(label, text string) { got += label + ": " + text })
		if err != nil || !regexp.MustCompile("^"+tc.want+"$").MatchString(got) {
			t.Errorf("%q: got %q and %v, want %q", tc.content, got, err, tc.want)
		}
	}
}

func TestNamedEncodingIsUsed(t *testing.T) {
	items, err := ReadTexts(write(t, "in.csv", "text\n\xcf\xf0\xe8\n"), "", charmap.Windows1251, func(_, _ string) {})
	if err != nil || len(items) != 1 || items[0].Text != "При" {
		t.Errorf("got %v, %v", items, err)
	}
}

func FuzzTable(f *testing.F) {
	f.Add("id,text\n1,\"a\n2,b\"\n3,\xe9")
	f.Fuzz(func(t *testing.T, text string) {
		items, _ := tableItems(strings.ReplaceAll(text, "\r", "\n"), "", true, func(string, string) {})
		for _, item := range items {
			if item.Err == nil && item.Text == "" {
				t.Errorf("line %d has neither a text nor an error", item.Line)
			}
		}
	})
}

func TestListFilesLeavesOutHiddenFilesAndTheOutput(t *testing.T) {
	dir := t.TempDir()
	if err := os.CopyFS(dir, fstest.MapFS{"a": {}, "b/c": {}, ".d/e": {}, "b/._c": {}, "out": {}}); err != nil {
		t.Fatal(err)
	}
	if items, err := ListFiles(dir, filepath.Join(dir, "out")); fmt.Sprint(items) != "[a b/c]" || err != nil {
		t.Errorf("got %v, %v", items, err)
	}
}

// capitalise runs a batch with an item for each letter, and returns the letters that it has computed. The model refuses
// x, and is lost at the given letter.
func capitalise(t *testing.T, output, letters, lostAt string) (computed string, failures []string, err error) {
	var items []Item
	for i, letter := range letters {
		items = append(items, Item{Line: i + 1, Text: string(letter)})
	}
	b, err := Open(output, "", items)
	if err != nil {
		return "", nil, err
	}
	defer b.Close()
	call := func(ctx context.Context, group []Item) (results []Result, _ error) {
		texts := ""
		for _, item := range group {
			if item.Text == lostAt || ctx.Err() != nil {
				return nil, errors.New("lost")
			} else if item.Text == "x" {
				return nil, Refusal("no x")
			}
			texts, results = texts+item.Text, append(results, Result{Text: new(strings.ToUpper(item.Text))})
		}
		computed += texts
		return results, nil
	}
	if err = b.Run(t.Context(), Model{Call: call, Group: 3, Parallel: 1}); err == nil {
		failures, err = b.Finish()
	}
	return computed, failures, err
}

func TestRunResumesAfterATornLine(t *testing.T) {
	output := write(t, "out", "")
	if computed, _, err := capitalise(t, output, "axbacde", "d"); computed != "ab" || err == nil {
		t.Fatalf("the first run computed %q, %v", computed, err)
	}
	saved, _ := os.ReadFile(output)
	output = write(t, "out", string(saved[:len(saved)-5]))
	computed, failures, err := capitalise(t, output, "faxbacde", "")
	if computed != "fbcde" || fmt.Sprint(failures) != "[line 3: no x]" || err != nil {
		t.Fatalf("the second run computed %q, %q, %v", computed, failures, err)
	}
	saved, _ = os.ReadFile(output)
	got := regexp.MustCompile(`.*"line":(\d),"\w+":"(.*)"}\n`).ReplaceAllString(string(saved), "$1$2 ")
	if got != "1F 2A 3no x 4B 5A 6C 7D 8E " {
		t.Errorf("the output is %s", saved)
	}
}

func TestOtherContentIsNeverOverwritten(t *testing.T) {
	for _, content := range []string{"notes", "{\"text\":\"a\"}\n", `{"key":"1","text":"A"}`, "{\"key\":\"\n"} {
		output := write(t, "out", content)
		_, _, err := capitalise(t, output, "a", "")
		if kept, _ := os.ReadFile(output); err == nil || string(kept) != content {
			t.Errorf("%q became %q, %v", content, kept, err)
		}
	}
}
