package dispute

import (
	"context"
	"crypto/sha256"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/delay"
)

const (
	// maxAccused is the number of appeals that can wait their turn.
	maxAccused = 256
	// A node tries to appeal for appealTries times appealEvery, because the finding follows the signed call.
	appealEvery = 5 * time.Second
	appealTries = 12
)

// QueueAppeal notes that the node has signed a kernel call of a lease. It does not block.
func (s *Service) QueueAppeal(lease record.Ref) {
	select {
	case s.accused <- lease:
	default: // The owner can still appeal by hand.
	}
}

// AppealFindings appeals each finding for which the node has signed a kernel call, until ctx is cancelled. The node
// stands by what it computed, and an appeal costs nothing.
func (s *Service) AppealFindings(ctx context.Context) {
	for s.cfg.Post != nil {
		select {
		case <-ctx.Done():
			return
		case lease := <-s.accused:
			s.appeal(ctx, lease)
		}
	}
}

// appeal posts an appeal. If it cannot, it tells the owner, who still has days to do so.
func (s *Service) appeal(ctx context.Context, lease record.Ref) {
	e := record.Entry{
		Kind: record.TypeAppeal, Idem: sha256.Sum256(append([]byte("appeal"), lease[:]...)),
		Appeal: &record.Appeal{Lease: lease},
	}
	for try := 0; try < appealTries && delay.Sleep(ctx, appealEvery); try++ {
		if s.cfg.Post(ctx, e) == nil {
			s.cfg.Log.Warn("a result failed its check, and the node has appealed; test the device with meshctl doctor",
				"lease", lease)
			return
		}
	}
	s.cfg.Log.Warn("a check has questioned a result, and the node could not appeal; "+
		"if the check has failed, run meshctl ledger appeal", "lease", lease)
}
