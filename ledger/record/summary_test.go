package record

import (
	"reflect"
	"testing"
)

// FuzzSkim compares Skim with the strict decoder, starting from entries of every type.
func FuzzSkim(f *testing.F) {
	for kind := range bodyName {
		for _, full := range []bool{false, true} {
			f.Add(sample(f, reflect.TypeFor[Signed[Entry]](), kind, full))
		}
	}
	legacy := Settle{Last: true}
	legacy.Receipt, _ = Sign(testKey(1), Receipt{Lease: Ref{1}, Job: Ref{2}, End: Exited,
		legacy: true})
	legacy.Voucher, _ = Sign(testKey(2), Voucher{Amount: 1 << 40})
	entry, _ := Sign(testKey(2), Entry{V: 1, Kind: TypeSettle, Settle: &legacy})
	f.Add([]byte(entry.Raw()))
	f.Add([]byte(entry.Raw()[:150]))
	f.Fuzz(func(t *testing.T, raw []byte) {
		got, err := Skim(raw)
		e, invalid := OpenEntry(raw)
		if invalid != nil {
			return
		}
		if _, failed := skim(raw); failed {
			t.Errorf("%v: the fast path missed a field", e.Value.Kind)
		}
		if want := Summarize(e.By(), e.Value); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%v: got %+v, %v; want %+v", e.Value.Kind, got, err, want)
		}
	})
}
