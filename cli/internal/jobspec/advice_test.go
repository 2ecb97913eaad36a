package jobspec

import (
	"cmp"
	"fmt"
	"maps"
	"math/rand/v2"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"idlemesh/ledger/record"
	"idlemesh/mesh/market"
)

// A flagSet holds the values of submit's flags, by their names without dashes.
type flagSet map[string]string

var adviceWords = regexp.MustCompile(`"(?:[^"\\]|\\.)*"|\S+`)

// follow changes the flags as a user would who reads the advice. It reports false unless the advice consists of flags.
func (f flagSet) follow(advice string) bool {
	words := adviceWords.FindAllString(advice, -1)
	changed := maps.Clone(f)
	for pair := range slices.Chunk(words, 2) {
		name, isFlag := strings.CutPrefix(pair[0], "--")
		switch {
		case len(pair) == 2 && pair[0] == "without":
			delete(changed, strings.TrimPrefix(pair[1], "--"))
		case len(pair) == 2 && isFlag:
			unquoted, _ := strconv.Unquote(pair[1])
			changed[name] = cmp.Or(unquoted, pair[1])
		default:
			return false
		}
	}
	clear(f)
	maps.Copy(f, changed)
	return len(words) > 0
}

// read parses the flags as submit does.
func (f flagSet) read(t *testing.T) *Options {
	t.Helper()
	var settings []Setting
	for name, text := range f {
		settings = append(settings, Setting{Option: name, Text: text, Where: "--" + name})
	}
	d, err := Read(settings)
	if err != nil {
		t.Fatalf("%v: %v", f, err)
	}
	return d
}

const (
	marketTime record.Millis = 1_800_000_000_000
	oneHour    record.Millis = 3_600_000
)

// task returns the task that a client makes of the flags, with its defaults.
func (f flagSet) task(t *testing.T, p record.Params) market.Task {
	d := f.read(t)
	needs, wall := d.Needs, cmp.Or(d.Limits.Wall, uint64(oneHour))
	if d.node != "" {
		needs.Node = record.NodeID{d.node[0] - 'a' + 1}
	}
	for _, prefix := range d.providerPrefixes {
		needs.Trust = d.trust()
		needs.Trust.Providers = append(needs.Trust.Providers, record.NodeID{prefix[0] - 'a' + 1})
	}
	if d.Exact {
		needs.Features |= record.ExactFeatures
	}
	check := record.CheckSample
	if d.Verify {
		check = record.CheckAll
	}
	price, shards := cmp.Or(d.MaxPrice, record.Credit/2), max(d.Shards, 1)
	total := min(price, p.Reserve) * record.Amount(shards) * record.Amount(needs.DeviceCount())
	return market.Task{Tiered: true, Terms: record.Job{
		Shards: shards, Tier: cmp.Or(d.Tier, record.Bronze), MaxPrice: price, MaxTotal: cmp.Or(d.MaxTotal, total),
		Needs: needs, Limits: record.Limits{Wall: wall}, Retries: d.Retries, Check: check,
		Expires: marketTime + oneHour + record.Millis(wall),
	}}
}

func pick[T any](rng *rand.Rand, choices ...T) T { return choices[rng.IntN(len(choices))] }

func generateAdvert(rng *rand.Rand) record.Advert {
	device := pick(rng, record.Device{Model: "cpu", Backend: "cpu", VRAM: 1 << 30, Speed: 2},
		record.Device{Model: "NVIDIA RTX 4090", Backend: "cuda", VRAM: 23_456_789_012, Speed: 1000},
		record.Device{Model: "Tesla T4", Backend: "cuda", VRAM: 15 << 30, Speed: 200})
	opens := marketTime + pick(rng, -oneHour, -oneHour, -oneHour, 6*oneHour, 100*oneHour)
	all := []record.Tier{record.Bronze, record.Silver, record.Gold}
	return record.Advert{
		Seq: 1, Expires: marketTime + 30_000, Slots: 1, Free: rng.Uint32N(2), Device: device,
		Ask:    record.Amount(rng.Uint64N(800) * uint64(device.Speed)),
		Region: pick(rng, "", "eu-de", "us"), Tiers: pick(rng, all, all, all[:1], all[1:], all[2:]),
		Grade:   pick(rng, nil, []string{"narrow-seccomp"}, []string{"landlock"}),
		Windows: []record.Window{{From: opens, Until: opens + pick(rng, 3*oneHour/2, 24*oneHour)}},
	}
}

func generateBook(t *testing.T, rng *rand.Rand) *market.Book {
	p := record.DefaultParams()
	p.Badges.GoldNeedsBadge = rng.IntN(2) == 0
	b := market.NewBook(p, 0)
	for i := range 1 + rng.IntN(3) {
		id := record.NodeID{byte(i + 1)}
		adverts := []record.Advert{generateAdvert(rng), generateAdvert(rng)}[:pick(rng, 1, 1, 2)]
		if err := b.Adverts(marketTime, id, adverts); err != nil {
			t.Fatal(err)
		}
		b.SetRTT(id, pick[record.Millis](rng, -1, 1, 80))
		b.SetFeatures(id, record.AllFeatures|record.FeatureChallenges|pick(rng, 0, record.FeatureExact))
		b.SetReputation(id, market.Reputation{Good: pick[uint64](rng, 0, 30e6), Day: int64(marketTime / (24 * oneHour))})
		doubt := func() market.Doubt { return pick(rng, 0, 0, 0, market.Pending, market.Unproven, market.Disproved) }
		b.SetEvidence(id, 0, market.Evidence{Speed: doubt(), Memory: doubt(), Region: doubt(),
			ProvenMemory: pick[uint64](rng, 0, 1<<29), Badge: pick(rng, record.NoBadge, record.SilverBadge)})
	}
	return b
}

func generateFlags(rng *rand.Rand) flagSet {
	f := flagSet{}
	for _, x := range [][]string{
		{"min-vram", "2GiB", "20GiB", "80GiB"}, {"max-price", "0.01", "0.2", "9"}, {"max-total", "0.0001", "5"},
		{"gpu", "H100", "t4"}, {"gpus", "2", "4"}, {"region", "eu", "ap"}, {"tier", "silver", "gold"},
		{"max-rtt", "10ms"}, {"min-reliability", "0.5", "0.999"}, {"badge", "verified", "gold"},
		{"isolation", "standard", "strict"}, {"node", "a", "z"}, {"provider", "b", "z"}, {"exact", "true"},
		{"timeout", "10m", "48h"}, {"shards", "8"}, {"verify", "true"},
	} {
		if rng.IntN(5) == 0 {
			f[x[0]] = pick(rng, x[1:]...)
		}
	}
	return f
}

// laxFlags returns the least demanding jobs of each tier, with time limits from short to long.
func laxFlags() (all []flagSet) {
	for _, tier := range []string{"bronze", "silver", "gold"} {
		for _, timeout := range []string{"1m", "1h", "6h", "100h"} {
			all = append(all, flagSet{"tier": tier, "timeout": timeout, "max-price": "100", "max-total": "100"})
		}
	}
	return all
}

// After the advice of a refusal, the job must fit a node now or after a wait. If the advice is that no flag can help,
// it must name what a provider can do, and not even the least demanding job may fit.
func TestFollowingTheMarketsAdviceMakesAJobFit(t *testing.T) {
	advised := map[string]int{}
	for seed := range uint64(3000) {
		rng := rand.New(rand.NewPCG(seed, 0))
		b, flags := generateBook(t, rng), generateFlags(rng)
		refusalOf := func(f flagSet) *market.NoMatchError { return b.QuoteFor(marketTime, f.task(t, b.Params())).NoMatch }
		refusal := refusalOf(flags)
		if refusal == nil {
			continue
		}
		advice := refusal.Advice()
		story := fmt.Sprintf("seed %d: %v is refused with %q and the advice %q", seed, flags, refusal, advice)
		switch {
		case flags.follow(advice):
			if again := refusalOf(flags); again != nil {
				t.Fatalf("%s, and then with %q", story, again)
			}
			for _, flag := range regexp.MustCompile(`--[a-z-]+`).FindAllString(advice, -1) {
				advised[flag]++
			}
		case strings.HasPrefix(advice, "asking a provider to ") && strings.HasSuffix(advice, market.NoFlagHelps):
			advised[market.NoFlagHelps]++
			for _, lax := range laxFlags() {
				if refusalOf(lax) == nil {
					t.Fatalf("%s, but %v fits", story, lax)
				}
			}
		default:
			t.Fatalf("%s, which cannot be followed", story)
		}
	}
	t.Log(advised)
	if len(advised) != 17 {
		t.Errorf("the advice has not named each of 16 flags, and no flag: %v", advised)
	}
}
