package client

import (
	"context"
	"slices"
	"sync"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/wire"
)

// Gateways keep a job's output files beyond the default retention until they hear that its tenant has downloaded them.
// A report that gets lost only makes them keep the files for longer.

// retention returns the Retention of a request's job. A chosen time that equals the default is made a millisecond
// shorter, because gateways tell the two apart by their value.
func (r Request) retention() record.Millis {
	switch chosen := record.Span(r.Retention); {
	case r.Retention == 0:
		return record.DefaultRetention
	case chosen == record.DefaultRetention:
		return chosen - 1
	default:
		return chosen
	}
}

const (
	// maxListed limits the files whose jobs a client remembers.
	maxListed = 1 << 18
	// downloadReportDelay is how long a client gathers downloads for one report.
	downloadReportDelay = 5 * time.Second
	// downloadReportTimeout limits how long the last report delays Close.
	downloadReportTimeout = 3 * time.Second
	// maxReported is the number of files in one message.
	maxReported = 1 << 16
)

// A downloadTable tracks the output files that a client has seen listed, and those that it has read. The zero value is
// empty.
type downloadTable struct {
	reporting sync.WaitGroup

	mu       sync.Mutex
	listed   map[record.Ref][]record.Ref // the jobs of each file
	read     map[record.Ref][]record.Ref // the unreported files of each job
	timer    *time.Timer                 // set while a report is due
	isClosed bool
}

// list notes the files in a job's manifest.
func (t *downloadTable) list(job record.Ref, m record.Manifest) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.listed == nil || len(t.listed) > maxListed {
		t.listed = map[record.Ref][]record.Ref{}
	}
	for _, o := range m.Outputs {
		if ref := o.Blob.Ref; o.Blob.Size > 0 && !slices.Contains(t.listed[ref], job) {
			t.listed[ref] = append(t.listed[ref], job)
		}
	}
}

// noteRead schedules the report of a blob that was read in full, if it is an output file.
func (c *Client) noteRead(ref record.Ref) {
	t := &c.downloads
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.listed[ref] == nil || t.isClosed {
		return
	}
	if t.timer == nil {
		t.read = map[record.Ref][]record.Ref{}
		t.reporting.Add(1)
		t.timer = time.AfterFunc(downloadReportDelay, c.reportDownloads)
	}
	for _, job := range t.listed[ref] {
		t.read[job] = append(t.read[job], ref)
	}
	delete(t.listed, ref)
}

// reportDownloads tells all gateways of the files that were read, because each has its own copies.
func (c *Client) reportDownloads() {
	t := &c.downloads
	defer t.reporting.Done()
	t.mu.Lock()
	read := t.read
	t.read, t.timer = nil, nil
	t.mu.Unlock()
	ctx, cancel := context.WithTimeout(context.Background(), downloadReportTimeout)
	defer cancel()
	var reports sync.WaitGroup
	defer reports.Wait()
	for _, id := range slices.DeleteFunc(slices.Clone(c.gateways()), c.picker.Down) {
		reports.Go(func() {
			for job, files := range read {
				for part := range slices.Chunk(files, maxReported) {
					_, _ = wire.Call(ctx, c.endpoint, id, wire.ReportDownloads, wire.DownloadReport{Job: job, Files: part})
				}
			}
		})
	}
}

// reportLastDownloads makes the last report of a client that is closing.
func (c *Client) reportLastDownloads() {
	t := &c.downloads
	t.mu.Lock()
	isDue := t.timer != nil && t.timer.Stop()
	t.isClosed = true
	t.mu.Unlock()
	if isDue {
		c.reportDownloads()
	}
	t.reporting.Wait()
}
