// Package alert notifies users about events on their nodes and jobs.
//
// Alerts go to the desktop, a command, mail or a signed webhook. The caller persists one State, which records both
// the events seen and the deliveries made. Each alert is therefore raised once and delivered at least once. Only a
// crash or a lost response causes a duplicate, which has the same ID. A Watcher is not safe for concurrent use.
package alert

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"
	"time"

	"go.yaml.in/yaml/v3"

	"idlemesh/ledger/record"
	"idlemesh/mesh/humanize"
)

// Kinds of alerts.
const (
	Idle            = "idle"
	TooHot          = "too-hot"
	HandBackLate    = "hand-back-late"
	Offline         = "offline"
	Payout          = "payout"
	Budget          = "budget"
	JobEnded        = "job-ended"
	ObjectiveMissed = "objective-missed"
	CheckFailed     = "check-failed"
	Undelivered     = "undelivered"
)

var kinds = []string{
	Idle, TooHot, HandBackLate, Offline, Payout, Budget, JobEnded, ObjectiveMissed, CheckFailed, Undelivered,
}

// An Alert is a notification about one event.
type Alert struct {
	ID      string    `json:"id"`
	Kind    string    `json:"type"`
	At      time.Time `json:"timestamp"`
	Subject string    `json:"subject"` // a node, job, reservation or account
	Text    string    `json:"text"`
}

// Config is the contents of alerts.yaml.
type Config struct {
	Desktop bool     `yaml:"desktop"`
	Command []string `yaml:"command"`
	Mail    *Mail    `yaml:"mail"`
	Webhook *Webhook `yaml:"webhook"`

	Kinds        []string        `yaml:"kinds"` // empty means all kinds
	Budget       record.Amount   `yaml:"-"`     // per calendar month; zero means no budget
	Nodes        []record.NodeID `yaml:"-"`     // other nodes that are expected to be online
	IdleAfter    time.Duration   `yaml:"-"`
	OfflineAfter time.Duration   `yaml:"-"`
	PayoutEvery  time.Duration   `yaml:"-"`
}

var unknownKey = regexp.MustCompile(`field (\S+) not found in type .*`)

// A duration is a time.Duration as people write it.
type duration time.Duration

// UnmarshalYAML parses the duration and adds the line number to any error.
func (d *duration) UnmarshalYAML(n *yaml.Node) error {
	parsed, err := humanize.ParseDuration(n.Value)
	if err != nil {
		return fmt.Errorf("line %d: %w", n.Line, err)
	}
	*d = duration(parsed)
	return nil
}

// Parse parses and validates alerts.yaml.
func Parse(text []byte) (Config, error) {
	c, err := parse(text)
	if err != nil {
		return c, fmt.Errorf("%w%s", err, humanize.YAMLHint(text))
	}
	return c, nil
}

// parse decodes and validates the YAML of a configuration.
func parse(text []byte) (Config, error) {
	type settings struct {
		Config  `yaml:",inline"`
		Credits string   `yaml:"budget"`
		Names   []string `yaml:"nodes"`
		Idle    duration `yaml:"idle-after"`
		Offline duration `yaml:"offline-after"`
		Payout  duration `yaml:"payout-every"`
	}
	f := settings{Idle: duration(24 * time.Hour), Offline: duration(5 * time.Minute), Payout: duration(24 * time.Hour)}
	d := yaml.NewDecoder(bytes.NewReader(text))
	d.KnownFields(true)
	err := d.Decode(&f)
	if wrong, ok := errors.AsType[*yaml.TypeError](err); ok {
		plain := strings.NewReplacer("cannot unmarshal !!", "cannot read ", "into []string", "as a list such as [a, b]")
		return Config{}, errors.New(plain.Replace(unknownKey.ReplaceAllString(wrong.Errors[0], "unknown key $1")))
	} else if err != nil && err != io.EOF {
		return Config{}, err
	}
	f.IdleAfter = time.Duration(f.Idle)
	f.OfflineAfter = time.Duration(f.Offline)
	f.PayoutEvery = time.Duration(f.Payout)
	if f.Credits != "" {
		if f.Budget, err = record.ParseAmount(f.Credits); err != nil {
			return Config{}, fmt.Errorf("budget: %w", err)
		}
	}
	for _, name := range f.Names {
		id, err := record.ParseNodeID(name)
		if err != nil {
			return Config{}, fmt.Errorf("nodes: %w", err)
		}
		f.Nodes = append(f.Nodes, id)
	}
	return f.Config, f.check()
}

func (c Config) check() (err error) {
	for _, k := range c.Kinds {
		if !slices.Contains(kinds, k) {
			return fmt.Errorf("kinds: unknown kind %q: use %s", k, strings.Join(kinds, ", "))
		}
	}
	switch {
	case len(c.channels()) == 0:
		return errors.New("no channel is configured: set desktop, command, mail or webhook")
	case min(c.IdleAfter, c.OfflineAfter, c.PayoutEvery) < 0:
		return errors.New("idle-after, offline-after and payout-every cannot be negative")
	case c.Mail != nil:
		_, _, err = c.Mail.addresses()
	}
	if err == nil && c.Webhook != nil {
		_, err = c.Webhook.key()
	}
	return err
}
