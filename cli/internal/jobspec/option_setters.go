package jobspec

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"idlemesh/cli/internal/fitting"
	"idlemesh/ledger/record"
	"idlemesh/mesh/humanize"
	"idlemesh/mesh/wire"
	"idlemesh/mesh/wire/pool"
)

func setDelegate(d *Options, s Setting) error {
	if s.Text == "" {
		return errors.New("expected a gateway ID or a prefix of one")
	}
	d.delegatePrefixes = append(d.delegatePrefixes, s.Text)
	return nil
}

func setArg(d *Options, s Setting) error {
	d.Args = append(d.Args, s.Text)
	return noNUL(s.Text)
}

func setEnv(d *Options, s Setting) error {
	k, v, err := Pair(s.Text)
	if err == nil && strings.HasPrefix(k, "MESH_") {
		err = fmt.Errorf("%q: names that start with MESH_ are reserved", k)
	}
	if err == nil {
		Put(&d.Env, k, v)
	}
	return err
}

func setLabel(d *Options, s Setting) error {
	k, v, err := Pair(s.Text)
	if err == nil {
		Put(&d.Labels, k, v)
	}
	return err
}

func setProfile(d *Options, s Setting) error {
	on, err := parseBool(s.Text)
	if on {
		Put(&d.Labels, wire.ProfileLabel, "true")
	}
	return err
}

// Put sets (*m)[k] to v, allocating the map if it is nil.
func Put[V any](m *map[string]V, k string, v V) {
	if *m == nil {
		*m = map[string]V{}
	}
	(*m)[k] = v
}

// Pair splits NAME=VALUE.
func Pair(s string) (k, v string, err error) {
	k, v, ok := strings.Cut(s, "=")
	if !ok || k == "" {
		return "", "", fmt.Errorf("%q: expected NAME=VALUE", s)
	}
	return k, v, noNUL(s)
}

func noNUL(s string) error {
	if strings.ContainsRune(s, 0) {
		return fmt.Errorf("%q: contains a NUL byte", s)
	}
	return nil
}

var errPoolAndShards = errors.New("--pool and --shards are mutually exclusive")

func setPool(d *Options, s Setting) (err error) {
	if d.Shards > 0 {
		return errPoolAndShards
	}
	if d.Shards, err = Count(s.Text); err != nil || d.Shards < 2 || d.Shards > pool.MaxRanks {
		return fmt.Errorf("%q: must be between 2 and %d", s.Text, pool.MaxRanks)
	}
	d.Pool = true
	return nil
}

func setShards(d *Options, s Setting) error {
	if d.Pool {
		return errPoolAndShards
	}
	n, err := Count(s.Text)
	if err == nil && n == 0 {
		err = fmt.Errorf("%q: must be at least 1", s.Text)
	}
	d.Shards = n
	return err
}

func boolSetter(field func(*Options) *bool) func(*Options, Setting) error {
	return func(d *Options, s Setting) (err error) {
		*field(d), err = parseBool(s.Text)
		return err
	}
}

func parseBool(text string) (bool, error) {
	on, err := strconv.ParseBool(text)
	if err != nil {
		return false, fmt.Errorf("%q: expected true or false", text)
	}
	return on, nil
}

// setAudit parses --audit, which is either a mode or a comma-separated list of the ID prefixes of keepers.
func setAudit(d *Options, s Setting) (err error) {
	d.auditorPrefixes = nil
	if d.Audit, err = record.ParseAudit(s.Text); err == nil {
		return nil
	}
	d.Audit, d.auditorPrefixes = record.AuditAny, strings.Split(s.Text, ",")
	for i, prefix := range d.auditorPrefixes {
		d.auditorPrefixes[i] = strings.TrimSpace(prefix)
	}
	if slices.Contains(d.auditorPrefixes, "") {
		return fmt.Errorf("%q: expected self, any, none or comma-separated keeper IDs", s.Text)
	}
	return nil
}

func setRetries(d *Options, s Setting) (err error) {
	d.hasRetries = true
	d.Retries, err = Count(s.Text)
	return err
}

func setPreemptions(d *Options, s Setting) (err error) {
	d.hasPreemptions = true
	d.Preemptions, err = Count(s.Text)
	return err
}

// Count parses an unsigned 32-bit decimal integer.
func Count(s string) (uint32, error) {
	n, err := strconv.ParseUint(s, 10, 32)
	if err != nil {
		return 0, fmt.Errorf("%q: expected a non-negative integer", s)
	}
	return uint32(n), nil
}

func setClass(d *Options, s Setting) (err error) {
	d.hasClass = true
	d.Needs.Class, err = record.ParseClass(s.Text)
	return err
}

func setTier(d *Options, s Setting) (err error) {
	d.Tier, err = record.ParseTier(s.Text)
	return err
}

func amountSetter(at func(*Options) *record.Amount) func(*Options, Setting) error {
	return func(d *Options, s Setting) error {
		a, err := record.ParseAmount(s.Text)
		if err == nil && a == 0 {
			err = fmt.Errorf("%q: must be greater than 0", s.Text)
		}
		*at(d) = a
		return err
	}
}

func sizeSetter(at func(*Options) *uint64) func(*Options, Setting) error {
	return func(d *Options, s Setting) (err error) {
		*at(d), err = ParseSize(s.Text)
		return err
	}
}

// setMaxOutput sets the limit on a job's outputs. A job that exceeds the default limit is kept away from providers of
// earlier releases. They hold all files in memory, so the job would fail there after its work has been paid for.
func setMaxOutput(d *Options, s Setting) (err error) {
	d.Limits.Output, err = ParseSize(s.Text)
	if d.Limits.Output > fitting.DefaultLimit {
		d.Needs.Features |= record.FeatureLargeOutputs
	}
	return err
}

func stringSetter(at func(*Options) *string) func(*Options, Setting) error {
	return func(d *Options, s Setting) error {
		if s.Text == "" {
			return errors.New("must not be empty")
		}
		*at(d) = s.Text
		return noNUL(s.Text)
	}
}

func setRTT(d *Options, s Setting) error {
	t, err := ParseTime(s.Text)
	d.Needs.MaxRTT = record.Span(t)
	return err
}

func setTimeout(d *Options, s Setting) error {
	t, err := ParseTime(s.Text)
	d.Limits.Wall = uint64(t.Milliseconds())
	return err
}

// setOverflow sets Overflow from a duration or "never". A zero duration becomes a millisecond, because a zero Overflow
// selects the default.
func setOverflow(d *Options, s Setting) (err error) {
	wait, err := humanize.ParseDuration(s.Text)
	switch {
	case s.Text == "never":
		d.Overflow = -1
		return nil
	case err == nil && wait == 0:
		d.Overflow = time.Millisecond
	default:
		d.Overflow, err = ParseTime(s.Text)
	}
	return err
}

func setFuel(d *Options, s Setting) error {
	n, err := strconv.ParseUint(s.Text, 10, 63)
	if err != nil || n == 0 {
		return fmt.Errorf("%q: expected a positive integer, such as 60000000000 (about one minute of run time)", s.Text)
	}
	d.Limits.Fuel = n
	return nil
}

func setRetention(d *Options, s Setting) (err error) {
	d.Retention, err = ParseTime(s.Text)
	return err
}

func setReliability(d *Options, s Setting) error {
	a, err := record.ParseAmount(s.Text)
	if err != nil || a > record.Credit || a == 0 {
		return fmt.Errorf("%q: expected a fraction above 0 and at most 1, such as 0.9", s.Text)
	}
	d.Needs.Reliability = uint32(a)
	return nil
}
