package service

import (
	"io"
	"math"

	"idlemesh/gpu/internal/runner/abort"
	"idlemesh/gpu/internal/runner/contract"
)

const (
	// maxEntryBytes is the most bytes of records that the journal keeps of one request.
	maxEntryBytes = 64 << 10
	// Once the journal has leanBytes, it keeps only records of up to leanEntryBytes, such as a few losses.
	leanBytes, leanEntryBytes = 32 << 20, 1 << 10
	// maxJournalBytes is the size from which the journal keeps only checksums.
	maxJournalBytes = 192 << 20
	// blockBytes is the size at which the journal starts another block, so that growing never copies much.
	blockBytes = 1 << 20

	journalHeaderBytes = 4 * wordBytes
	recordsOmitted     = math.MaxUint64
)

// A journal has an entry for each request, from which a later process can answer the same requests again.
type journal struct {
	blocks  [][]byte // of encoded entries
	bytes   int
	entries uint64

	// These fields describe the request that has not ended yet.
	checksum   uint64
	changes    uint64
	records    []byte
	isTooLarge bool
}

// admit reports whether the journal keeps a further record of the given size.
func (j *journal) admit(size int) bool {
	limit := maxEntryBytes
	if j.bytes >= maxJournalBytes {
		limit = 0
	} else if j.bytes >= leanBytes {
		limit = leanEntryBytes
	}
	j.isTooLarge = j.isTooLarge || len(j.records)+size > limit
	return !j.isTooLarge
}

// commit ends the current request.
func (j *journal) commit() {
	if len(j.blocks) == 0 || len(j.blocks[len(j.blocks)-1]) >= blockBytes {
		j.blocks = append(j.blocks, nil)
	}
	block := &j.blocks[len(j.blocks)-1]
	before := len(*block)
	if j.isTooLarge {
		*block = appendWords(*block, j.checksum, recordsOmitted)
	} else {
		*block = append(appendWords(*block, j.checksum, uint64(len(j.records))), j.records...)
	}
	j.entries++
	j.bytes += len(*block) - before
	j.changes, j.records, j.isTooLarge = 0, j.records[:0], false
}

// WriteJournal writes the contents of JournalFile.
func (s *Service) WriteJournal(w io.Writer) error {
	j := &s.journal
	_, err := w.Write(appendWords([]byte(contract.JournalMagic), s.condition(), j.changes, j.checksum))
	for _, block := range j.blocks {
		if err == nil {
			_, err = w.Write(block)
		}
	}
	return err
}

func (s *Service) condition() uint64 {
	switch {
	case s.isDiscarded:
		return contract.StateDiscarded
	case s.IsTorn():
		return contract.StateTorn
	}
	return contract.StateIntact
}

// readJournal parses the contents of JournalFile. It drops the records of an unfinished request, because the client
// repeats that request's reads.
func readJournal(file []byte) (j journal) {
	if len(file) < journalHeaderBytes || string(file[:wordBytes]) != contract.JournalMagic {
		abort.Errorf("it does not start with %s", contract.JournalMagic)
	}
	p := &parser{rest: file[wordBytes:]}
	if p.word() != contract.StateIntact {
		abort.Errorf("the state cannot be continued, because its run has finished or failed")
	}
	j.changes = p.word()
	j.checksum = p.word()
	j.blocks, j.bytes = [][]byte{p.rest}, len(p.rest)
	for ; len(p.rest) > 0; j.entries++ {
		p.word()
		if size := p.word(); size != recordsOmitted {
			p.bytes(int(min(size, math.MaxInt32)))
		}
	}
	return j
}
