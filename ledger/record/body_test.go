package record_test

import (
	"testing"

	"idlemesh/ledger/record"
)

// TestOpenEntry checks that a validly signed entry is rejected if its body does not match its type.
func TestOpenEntry(t *testing.T) {
	cut := &record.Cut{}
	for name, tc := range map[string]struct {
		entry record.Entry
		ok    bool
	}{
		"sound":                {record.Entry{Kind: record.TypeCut, Cut: cut}, true},
		"no body":              {record.Entry{Kind: record.TypeCut}, false},
		"body of another type": {record.Entry{Kind: record.TypeVest, Cut: cut}, false},
		"two bodies":           {record.Entry{Kind: record.TypeCut, Cut: cut, Vest: &record.Vest{}}, false},
		"no kind":              {record.Entry{Cut: cut}, false},
		"unknown kind":         {record.Entry{Kind: 250, Cut: cut}, false},
	} {
		signed, err := record.Sign(key(1), tc.entry)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := record.OpenEntry(signed.Raw()); (err == nil) != tc.ok {
			t.Errorf("%s: %v", name, err)
		}
	}
}
