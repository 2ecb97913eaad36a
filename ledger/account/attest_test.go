package account_test

import (
	"crypto/ed25519"
	"strings"
	"testing"

	"idlemesh/ledger/account"
	"idlemesh/ledger/record"
)

func TestAttest(t *testing.T) {
	bench := func(by ed25519.PrivateKey, change func(*record.Bench)) record.Entry {
		b := record.Bench{Model: "m", Backend: "cuda", Hardware: "chip", FLOPS: 1e12, Bandwidth: 1e11, At: now}
		if change != nil {
			change(&b)
		}
		s := sign(by, b)
		return record.Entry{Kind: record.TypeAttest, Attest: &s}
	}
	long := strings.Repeat("x", 129)
	m := funded(t)
	for name, change := range map[string]func(*record.Bench){
		"too old":        func(b *record.Bench) { b.At -= 30*day + 1 },
		"in the future":  func(b *record.Bench) { b.At += day },
		"zero FLOPS":     func(b *record.Bench) { b.FLOPS = 0 },
		"zero bandwidth": func(b *record.Bench) { b.Bandwidth = 0 },
		"long model":     func(b *record.Bench) { b.Model = long },
		"long backend":   func(b *record.Bench) { b.Backend = long },
		"long hardware":  func(b *record.Bench) { b.Hardware = long + long },
	} {
		runSteps(t, m, step{name, now, provider, bench(provider, change), account.ErrEntry})
	}
	runSteps(t, m,
		step{"another's", now, stranger, bench(provider, nil), account.ErrAuthor},
		step{"own benchmark", now, provider, bench(provider, nil), nil},
		step{"twice a day", now + day - now%day - 1, provider, bench(provider, nil), account.ErrDuplicate},
		step{"another node on the same day", now, stranger, bench(stranger, nil), nil},
		step{"the day after", now + day - now%day, provider, bench(provider, nil), nil},
	)
}
