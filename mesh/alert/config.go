// Package alert tells a person what has happened to their nodes and jobs: on the desktop, by a
// command, by mail or by a signed webhook.
//
// What was seen and what each channel was told are kept in one file, so an alert is raised once
// and sent until it is taken. Only a crash, or an answer that is lost, repeats one, with the same ID.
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
)

var kinds = []string{Idle, TooHot, HandBackLate, Offline, Payout, Budget, JobEnded, ObjectiveMissed}

// An Alert is one thing that happened.
type Alert struct {
	ID      string    `json:"id"`
	Kind    string    `json:"type"`
	At      time.Time `json:"timestamp"`
	Subject string    `json:"subject"` // a node, job, reservation or account
	Text    string    `json:"text"`
}

// Config is what alerts.yaml says.
type Config struct {
	Desktop bool     `yaml:"desktop"`
	Command []string `yaml:"command"`
	Mail    *Mail    `yaml:"mail"`
	Webhook *Webhook `yaml:"webhook"`

	Kinds        []string        `yaml:"kinds"` // none means all
	Budget       record.Amount   `yaml:"-"`     // for a calendar month; zero is none
	Nodes        []record.NodeID `yaml:"-"`     // elsewhere, that should be online
	IdleAfter    time.Duration   `yaml:"idle-after"`
	OfflineAfter time.Duration   `yaml:"offline-after"`
	PayoutEvery  time.Duration   `yaml:"payout-every"`
}

var unknownKey = regexp.MustCompile(`field (\S+) not found in type .*`)

// Parse reads alerts.yaml.
func Parse(text []byte) (Config, error) {
	type settings struct {
		Config  `yaml:",inline"`
		Credits string   `yaml:"budget"`
		Names   []string `yaml:"nodes"`
	}
	f := settings{Config: Config{IdleAfter: 24 * time.Hour, OfflineAfter: 5 * time.Minute, PayoutEvery: 24 * time.Hour}}
	d := yaml.NewDecoder(bytes.NewReader(text))
	d.KnownFields(true)
	err := d.Decode(&f)
	if wrong, ok := errors.AsType[*yaml.TypeError](err); ok {
		plain := strings.NewReplacer("cannot unmarshal !!", "cannot read ", "into time.Duration", "as a time such as 5m or 24h", "into []string", "as a list such as [a, b]")
		return Config{}, errors.New(plain.Replace(unknownKey.ReplaceAllString(wrong.Errors[0], "unknown key $1")))
	} else if err != nil && err != io.EOF {
		return Config{}, err
	}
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
			return fmt.Errorf("kinds: %q: want %s", k, strings.Join(kinds, ", "))
		}
	}
	switch {
	case len(c.channels()) == 0:
		return errors.New("no channel: want desktop, command, mail or webhook")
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
