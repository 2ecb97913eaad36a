package blob

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"idlemesh/ledger/record"
)

// Serve is the transport.Handler for blob streams and lanes. A peer may read and write only what Config.May allows, and
// learns whether a blob exists only if it may read that blob, or if Config.Knows allows it.
func (s *Store) Serve(ctx context.Context, from record.NodeID, c io.ReadWriteCloser) {
	s.serve(ctx, from, c, true)
}

// serve handles one request. Only a request on a plain QUIC stream may negotiate a different transport.
func (s *Store) serve(ctx context.Context, from record.NodeID, c io.ReadWriteCloser, plain bool) {
	l := newTimeoutConn(ctx, c, s.cfg.Stall)
	defer l.Close()
	switch q, err := readRequest(l); {
	case errors.Is(err, io.EOF):
	case err != nil:
		refuse(l, err.Error())
	case q.Op == opGet, q.Op == opGetAll:
		for _, o := range q.Offers {
			if s.serveGet(from, l, o) != nil {
				break // The peer sees the stream end early, and retries here or with another holder.
			}
		}
	case q.Op == opPut:
		s.servePut(ctx, from, l, q.Offers)
	case q.Op == opChunks:
		s.serveOrigin(ctx, from, l, q.Offers[0].Ref)
	case !plain:
		refuse(l, "want a get or a put")
	case q.Op == opStripe:
		s.serveStripes(ctx, l, stripeKey{from, q.Offers[0].Ref})
	case q.Op == opLane:
		s.serveLane(l, stripeKey{from, q.Offers[0].Ref})
	case !s.local(from):
		refuse(l, "not on this machine")
	case q.Op == opSocket:
		s.serveSocket(ctx, from, l, q.Offers[0].Ref)
	case q.Op == opStoreDir:
		s.serveStoreDir(from, l, q.Offers[0].Ref)
	}
}

func refuse(l *timeoutConn, why string) {
	_ = frames.Write(l, nil, response{Status: statusRefused, Text: why}) // the peer may have disconnected
}

// serveGet sends a blob or a refusal. After an error, the stream can carry nothing more.
func (s *Store) serveGet(from record.NodeID, l *timeoutConn, o offer) error {
	if !s.cfg.May(from, o.Ref, false) {
		return frames.Write(l, nil, response{Status: statusDenied})
	}
	r, err := s.Get(o.Ref)
	if err != nil {
		return frames.Write(l, nil, response{Status: statusOf(err)})
	}
	defer r.Close()
	if o.From > groupsOf(r.size) {
		return frames.Write(l, nil, response{
			Status: statusRefused,
			Text:   fmt.Sprintf("chunk group %d is out of range for a blob of %d bytes", o.From, r.size),
		})
	}
	if err := frames.Write(l, nil, response{Size: r.size}); err != nil {
		return err
	}
	return send(l, r, o.From, noProgress)
}

// servePut receives the offered blobs that the store lacks. Only one transfer of a blob runs at a time; a second
// sender waits up to Config.Stall for the first.
func (s *Store) servePut(ctx context.Context, from record.NodeID, l *timeoutConn, offers []offer) {
	p := upload{s: s, l: l, from: from}
	defer p.end()
	a := response{Fates: make([]offerReply, len(offers))}
	for i, o := range offers {
		// The sender stops at a blob that exceeds its quota, so the later ones must not be charged.
		if i > 0 && a.Fates[i-1].Status == statusOverQuota {
			a.Fates[i].Status = statusOverQuota
			continue
		}
		f, err := p.admit(ctx, from, o)
		if err != nil {
			_ = frames.Write(l, nil, response{Status: statusOf(err), Text: err.Error()})
			return
		}
		a.Fates[i] = f
	}
	if err := frames.Write(l, nil, a); err != nil || len(p.want) == 0 {
		return
	}
	if err := s.diskError(p.receiveAll()); err != nil {
		_ = frames.Write(l, nil, response{Status: statusOf(err), Text: publicErrorText(err)})
		return
	}
	_ = frames.Write(l, nil, response{})
}

// publicErrorText returns the error text sent to a peer. It reveals no details of this machine.
func publicErrorText(err error) string {
	if errors.Is(err, errHashMismatch) {
		return errHashMismatch.Error()
	}
	return "the blobs could not be stored"
}

// An upload holds the receiver's state for one put request.
type upload struct {
	s    *Store
	l    *timeoutConn
	from record.NodeID
	want []offer
	ends map[record.Ref]func()
	recs []segRecord // small blobs not yet written
	n    int64       // total size of recs in bytes

	publisher publisher
}

// admit decides whether to accept an offered blob, and at which 1 MiB group the transfer starts.
func (p *upload) admit(ctx context.Context, from record.NodeID, o offer) (offerReply, error) {
	s := p.s
	switch {
	case !s.cfg.May(from, o.Ref, true):
		return offerReply{Status: statusDenied}, nil
	case o.Size > s.maxBlob():
		return offerReply{Status: statusFull}, nil
	case p.ends[o.Ref] != nil: // duplicate offer in this request
		return offerReply{}, nil
	}
	ctx, cancel := context.WithTimeout(ctx, s.cfg.Stall)
	defer cancel()
	for {
		if s.cfg.Knows(from, o.Ref) && s.hasIntact(o.Ref) {
			return offerReply{}, nil
		}
		if o.Size <= maxSmallBlob {
			break // receiving a small blob twice is cheaper than coordinating
		}
		end, err := s.claimTransfer(ctx, o.Ref)
		if err != nil {
			return offerReply{}, errors.New("another peer is uploading this blob; try again")
		}
		if end != nil {
			if p.ends == nil {
				p.ends = map[record.Ref]func(){}
			}
			p.ends[o.Ref] = end
			o.From = s.partialSize(o.Ref) / groupBytes
			break
		}
	}
	if o.Size > maxSmallBlob && s.Space(max(o.Size-o.From*groupBytes, 0)) != nil {
		return offerReply{Status: statusFull}, nil
	}
	if !s.cfg.Room(from, o.Ref, o.Size) {
		return offerReply{Status: statusOverQuota}, nil
	}
	p.want = append(p.want, o)
	return offerReply{statusWanted, o.From}, nil
}

func (p *upload) end() {
	for _, end := range p.ends {
		end()
	}
}

// receiveAll receives and stores the accepted blobs in order. Small blobs share a sync.
func (p *upload) receiveAll() (err error) {
	defer func() { err = cmp.Or(p.publisher.wait(), err) }()
	for _, o := range p.want {
		if o.Size > maxSmallBlob {
			if err := p.receiveLarge(o); err != nil {
				return err
			}
			continue
		}
		b, err := receiveSmall(p.l, o.Ref, o.Size)
		if err != nil {
			return err
		}
		p.recs = append(p.recs, segRecord{ref: o.Ref, data: b})
		if p.n += o.Size + recHeaderSize; p.n >= groupBytes {
			if err := p.flush(); err != nil {
				return err
			}
		}
	}
	return p.flush()
}

func (p *upload) flush() error {
	err := p.s.putSmall(p.recs, true)
	if err == nil && len(p.recs) > 0 {
		refs := make([]record.Ref, len(p.recs))
		for i, r := range p.recs {
			refs[i] = r.ref
		}
		p.s.cfg.Received(p.from, refs...)
	}
	p.recs, p.n = nil, 0
	return err
}

func (p *upload) receiveLarge(o offer) error {
	select { // limit concurrency, since each upload buffers several groups
	case p.s.uploadSlots <- struct{}{}:
		defer func() { <-p.s.uploadSlots }()
	case <-time.After(p.s.cfg.Stall):
		return errors.New("too many concurrent uploads")
	}
	publish, err := p.s.receiveLarge(p.l, o, noProgress)
	if err != nil {
		return err
	}
	return p.publisher.start(func() error {
		err := publish()
		if err == nil {
			p.s.cfg.Received(p.from, o.Ref)
		}
		return err
	})
}
