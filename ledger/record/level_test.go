package record

import (
	"errors"
	"testing"
)

// A futureEntry is an entry with a field that this release does not know.
type futureEntry struct {
	Entry
	Future uint8 `cbor:"99,keyasint"`
}

type futureJob struct {
	Job
	Future uint8 `cbor:"99,keyasint"`
}

type entryWithFutureJob struct {
	Entry
	Job *Signed[futureJob] `cbor:"11,keyasint"`
}

func TestUnknownFieldAsksForUpgrade(t *testing.T) {
	newType, errType := Sign(testKey(1), futureEntry{V: 1, Kind: 99, Future: 1})
	job, errJob := Sign(testKey(2), futureJob{Future: 1})
	newField, errField := Sign(testKey(1), entryWithFutureJob{Entry{V: 1, Kind: TypeJob}, &job})
	if err := errors.Join(errType, errJob, errField); err != nil {
		t.Fatal(err)
	}
	forged := append(Raw{}, newType.Raw()...)
	forged[len(forged)-1] ^= 1
	for name, tc := range map[string]struct {
		raw  Raw
		want error
	}{
		"new entry type":            {newType.Raw(), ErrNewer},
		"new field of a job":        {newField.Raw(), ErrNewer},
		"new type, wrong signature": {forged, ErrSignature},
	} {
		_, err := OpenEntry(tc.raw)
		_, batch := OpenEntries([]Raw{tc.raw}, true)
		if !errors.Is(err, tc.want) || !errors.Is(batch[0], tc.want) {
			t.Errorf("%s: got %v and, in a batch, %v; want %v", name, err, batch[0], tc.want)
		}
	}
}
