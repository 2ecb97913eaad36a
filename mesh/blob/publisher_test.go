package blob

import (
	"os"
	"syscall"
	"testing"

	"idlemesh/ledger/record"
)

func TestUploadIsNotAcknowledgedIfItsSyncFails(t *testing.T) {
	s, data := openDisk(t, t.TempDir()), make([]byte, maxSmallBlob+1)
	s.cfg.May = func(record.NodeID, record.Ref, bool) bool { return true }
	s.cfg.Received = func(record.NodeID, ...record.Ref) { t.Error("the blob counts as received") }
	s.log.sync = func(*os.File) error { return syscall.EIO }
	c, _ := sendRequest(t, s, request{version, opPut, []offer{{Ref: Sum(data), Size: int64(len(data))}}})
	if _, err := c.Write(data); err != nil {
		t.Fatal(err)
	}
	if err := readResponse(c, &response{}); err == nil || s.Has(Sum(data)) {
		t.Errorf("the response is %v, and the store has the blob: %v", err, s.Has(Sum(data)))
	}
}
