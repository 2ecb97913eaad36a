package dispute

import (
	"context"
	"errors"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/ledger/account"
	"idlemesh/ledger/record"
	"idlemesh/mesh/blob"
	"idlemesh/mesh/identity"
	"idlemesh/mesh/wire"
)

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// A fixture is a service with a fake ledger.
type fixture struct {
	*Service
	key     identity.Key
	logged  map[record.EntryType][]record.Signed[record.Entry]
	refusal error // the ledger's answer to each entry
	posted  []record.Entry
}

var keeper, gateway = record.PublicKey{1}, record.NodeID{2}

func newFixture(t *testing.T) *fixture {
	f := &fixture{key: must(identity.New()), logged: map[record.EntryType][]record.Signed[record.Entry]{}}
	store := must(blob.Open("", nil, blob.Config{}))
	t.Cleanup(func() { store.Close() })
	f.Service = New(Config{
		Node: f.key.ID(), Blobs: store, Opener: must(identity.NewOpener(f.key)), Ledger: f,
		Post: func(_ context.Context, e record.Entry) error {
			f.posted = append(f.posted, e)
			return f.refusal
		},
		Mesh:       func() record.Mesh { return record.Mesh{Keepers: []record.Member{{Key: keeper}}} },
		HasUplinks: func() bool { return false },
		Now:        func() record.Millis { return record.At(time.Now()) },
		Log:        slog.New(slog.DiscardHandler),
	})
	return f
}

func (f *fixture) Entries(_ context.Context, q wire.QueryRequest) ([]record.Signed[record.Entry], error) {
	return f.logged[q.Kind], nil
}

// challengeRun stores the results of a run, logs its settlement and a challenge, and returns its transcript's hash.
func (f *fixture) challengeRun() record.Ref {
	lease, transcript := record.Ref{7}, must(f.cfg.Blobs.PutBytes([]byte("transcript")))
	manifest := must(record.Encode(record.Manifest{Transcript: record.Blob{Ref: transcript}}))
	sealed := must(identity.NewSealer().Seal(manifest, wire.SealManifest, f.key.PublicKey()))
	receipt := record.Receipt{Lease: lease}
	receipt.Outputs = must(f.cfg.Blobs.PutBytes(sealed))
	settle := record.Entry{Settle: &record.Settle{Receipt: must(record.Sign(f.key, receipt))}}
	f.logged[record.TypeSettle] = []record.Signed[record.Entry]{{Value: settle}}
	challenge := record.Entry{Challenge: &record.Challenge{Lease: lease}}
	f.logged[record.TypeChallenge] = []record.Signed[record.Entry]{{Value: challenge}}
	return transcript
}

func runFor(t *testing.T, d time.Duration, loop func(context.Context)) {
	ctx, cancel := context.WithTimeout(t.Context(), d+time.Second)
	defer cancel()
	loop(ctx)
}

func TestAnswerIsRepeatedOnlyWhileTheKeepersAreAway(t *testing.T) {
	for refusal, want := range map[error]int{
		nil: 1, wire.Refuse(wire.Invalid, "too late"): 1, wire.Refuse(wire.Unavailable, "away"): 3,
	} {
		synctest.Test(t, func(t *testing.T) {
			f := newFixture(t)
			f.refusal = refusal
			f.challengeRun()
			runFor(t, 3*challengesEvery, f.AnswerChallenges)
			if len(f.posted) != want {
				t.Errorf("%v: %d answers, want %d", refusal, len(f.posted), want)
			}
		})
	}
}

func TestOnlyKeepersReadEvidenceAndOnlyDuringADispute(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		transcript := f.challengeRun()
		before := f.MayRead(keeper.ID(), transcript)
		runFor(t, challengesEvery, f.AnswerChallenges)
		if before || !f.MayRead(keeper.ID(), transcript) || f.MayRead(gateway, transcript) {
			t.Error("want the transcript to be readable only after the answer, and only by keepers")
		}
		time.Sleep(account.MaxDisputeAge * time.Millisecond)
		if f.MayRead(keeper.ID(), transcript) {
			t.Error("the transcript is readable after the dispute")
		}
	})
}

func TestStateIsGrantedToOneGatewayForAPeriod(t *testing.T) {
	f, state := newFixture(t), record.Ref{1}
	f.GrantState(gateway, state)
	f.Expire(f.cfg.Now())
	if !f.MayRead(gateway, state) || f.MayRead(keeper.ID(), state) {
		t.Error("want the state to be readable by the gateway alone")
	}
	f.Expire(f.cfg.Now() + record.Span(wire.EvidencePeriod) + 1)
	if f.MayRead(gateway, state) {
		t.Error("the state is readable after its period")
	}
}

func TestAppealsAreLimited(t *testing.T) {
	for refusal, want := range map[error]int{nil: maxAccused, errors.New("no finding"): maxAccused * appealTries} {
		synctest.Test(t, func(t *testing.T) {
			f := newFixture(t)
			f.refusal = refusal
			for range 2 * maxAccused {
				f.QueueAppeal(record.Ref{1})
			}
			runFor(t, 24*time.Hour, f.AppealFindings)
			if len(f.posted) != want {
				t.Errorf("%v: %d appeals, want %d", refusal, len(f.posted), want)
			}
		})
	}
}
