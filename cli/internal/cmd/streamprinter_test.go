package cmd

import (
	"bytes"
	"context"
	"math"
	"testing"

	"idlemesh/ledger/record"
)

type chunk struct {
	at   uint64
	text string
}

func TestStreamPrinter(t *testing.T) {
	for name, tc := range map[string]struct {
		live  []chunk
		whole string
		want  string
		same  bool
	}{
		"live, then complete":             {[]chunk{{0, "ab"}, {2, "cd"}}, "abcdef", "abcdef", true},
		"all live":                        {[]chunk{{0, "abcdef"}}, "abcdef", "abcdef", true},
		"nothing live":                    {nil, "abcdef", "abcdef", true},
		"nothing at all":                  {nil, "", "", true},
		"duplicate chunks":                {[]chunk{{0, "ab"}, {0, "ab"}, {1, "bcd"}}, "abcd", "abcd", true},
		"missing chunk":                   {[]chunk{{0, "ab"}, {4, "ef"}, {6, "gh"}}, "abcdefgh", "abcdefgh", true},
		"missing chunk is resent":         {[]chunk{{0, "ab"}, {4, "ef"}, {0, "abcdef"}}, "abcdef", "abcdef", true},
		"retry starts from the beginning": {[]chunk{{0, "abcd"}, {0, "a"}, {1, "b"}}, "abcdef", "abcdef", true},
		"final output differs":            {[]chunk{{0, "abcd"}}, "abXXef", "abcd", false},
		"final output is shorter":         {[]chunk{{0, "abcd"}}, "ab", "abcd", false},
		"final output is empty":           {[]chunk{{0, "abcd"}}, "", "abcd", false},
		"an offset too large":             {[]chunk{{math.MaxUint64, "ab"}}, "ab", "ab", true},
	} {
		var b bytes.Buffer
		s := newStreamPrinter(&b)
		for _, p := range tc.live {
			if err := s.take(p.at, []byte(p.text)); err != nil {
				t.Fatal(err)
			}
		}
		read := func(_ context.Context, _ record.Blob, w *tail) error {
			for i := range len(tc.whole) { // Write one byte at a time.
				if _, err := w.Write([]byte{tc.whole[i]}); err != nil {
					return err
				}
			}
			return nil
		}
		same, err := s.finish(t.Context(), record.Blob{Size: uint64(len(tc.whole))}, read)
		if err != nil || same != tc.same || b.String() != tc.want {
			t.Errorf("%s: %q, %v, %v; want %q, %v", name, b.String(), same, err, tc.want, tc.same)
		}
	}
}
