package localnode

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"time"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/internal/term"
	"idlemesh/ledger/record"
	"idlemesh/mesh/humanize"
	"idlemesh/mesh/provider/policy"
)

// ReadPolicy returns the provider policy from --policy with the flags applied on top, and the file's contents.
func ReadPolicy(c *cli.Context) (policy.Policy, []byte, error) {
	p := policy.Policy{DefaultFloor: true}
	var text []byte
	if path := c.String("policy"); path != "" {
		var err error
		if text, err = term.ReadFileLimit(path, MaxSmall); err != nil {
			return p, nil, term.Usage("", "node run: --policy: %v", term.PlainError(err))
		}
		if p, err = policy.Parse(text); err != nil {
			return p, text, term.Usage("", "node run: %s: %v", path, err)
		}
	}
	if c.IsSet("floor") {
		floor, err := record.ParseAmount(c.String("floor"))
		if err != nil {
			return p, text, term.Usage("", "node run: --floor: %v", err)
		}
		p.Floor = floor
	}
	noDefault := c.IsSet("floor") || IsSingleNode(c) // A single node has no market whose price it could follow.
	p.DefaultFloor = p.DefaultFloor && !noDefault
	if IsSingleNode(c) { // The only tenant is the owner.
		p.OwnKernels = policy.KernelsAllowed
	}
	if c.IsSet("region") {
		if p.Region = c.String("region"); len(p.Region) > 64 { // The policy file has the same limit.
			return p, text, term.Usage("", "node run: --region: must be at most 64 bytes")
		}
	}
	if n := c.Uint("slots"); n > 1024 || c.IsSet("slots") && n == 0 {
		return p, text, term.Usage("", "node run: --slots: %d: must be between 1 and 1024", n)
	} else if n > 0 {
		p.Slots = uint32(n)
	}
	for name, own := range p.Devices { // Flags also override the settings of single devices.
		own.DefaultFloor = own.DefaultFloor && !noDefault
		if c.IsSet("floor") {
			own.Floor = p.Floor
		}
		if c.IsSet("slots") {
			own.Slots = p.Slots
		}
		p.Devices[name] = own
	}
	return p, text, nil
}

// A policyWatch reloads policy.yaml while the node runs.
type policyWatch struct {
	c       *cli.Context
	log     *slog.Logger
	apply   func(policy.Policy)
	last    []byte // contents of the policy file that were last applied
	lastErr string // last error logged, if the file is invalid
}

// WatchPolicy returns a watcher whose Look method passes each changed policy to the sell callback.
func WatchPolicy(c *cli.Context, log *slog.Logger, sell func(policy.Policy)) *policyWatch {
	w := &policyWatch{c: c, log: log, apply: sell}
	if path := c.String("policy"); path != "" {
		var p policy.Policy
		p, w.last, _ = ReadPolicy(c) // Later changes are detected by the next call to Look.
		w.warnOfZone(p)
		if isBlank(w.last) {
			log.Warn("the policy file is empty, so the device is on offer at all hours", "file", path)
		}
	}
	return w
}

// isBlank reports whether a file has no text, as after a save that failed.
func isBlank(text []byte) bool { return len(bytes.Trim(text, " \t\r\n\ufeff")) == 0 }

func (w *policyWatch) warnOfZone(p policy.Policy) {
	if p.Zone == nil && len(p.Windows) > 0 {
		w.log.Warn("the policy names no time zone; add one, such as zone: Europe/Berlin", "hours", hoursOf(p, time.Now()))
	}
}

// Hours describes the selling hours of a running node, or returns "" if it sells at all hours.
func Hours(home string, h Holder, now time.Time) string {
	text, errRead := term.ReadFileLimit(cmp.Or(h.Policy, PolicyFile(home)), MaxSmall)
	p, err := policy.Parse(text)
	if errRead != nil || err != nil || len(p.Windows) == 0 || h.Background {
		return ""
	}
	return hoursOf(p, now)
}

// hoursOf names the time zone of a policy's windows, and says when the current one closes or the next one opens.
func hoursOf(p policy.Policy, now time.Time) string {
	zone, at := cmp.Or(p.Zone, time.UTC), record.At(now)
	text := "in " + zone.String()
	if p.Zone == nil {
		text += ", because the policy names no zone"
	}
	end := record.At(now.AddDate(0, 0, 8))
	windows := p.Open(at, end)
	if len(windows) == 0 || windows[0].From <= at && windows[0].Until >= end {
		return text
	}
	verb, when := "opens", windows[0].From
	if when <= at {
		verb, when = "closes", windows[0].Until
	}
	return fmt.Sprintf("%s · %s %s, in %s", text, verb, when.Time().In(zone).Format("Mon 15:04"), humanize.Age(when-at))
}

// Look applies policy.yaml if it has changed. An invalid file is logged once and otherwise ignored.
func (w *policyWatch) Look() {
	if w.c.String("policy") == "" && !AdoptPolicy(w.c, w.log) {
		return
	}
	p, text, err := ReadPolicy(w.c)
	if err == nil && isBlank(text) && !isBlank(w.last) {
		err = errors.New("the file is empty; to have no restrictions, write {} into it")
	}
	switch {
	case err != nil && err.Error() != w.lastErr:
		w.lastErr = err.Error()
		w.log.Warn("invalid policy; keeping the previous one", "err", err)
	case err == nil && (!bytes.Equal(text, w.last) || w.lastErr != ""):
		w.lastErr = ""
		if !bytes.Equal(text, w.last) {
			w.apply(p)
			w.warnOfZone(p)
		}
		w.log.Info("policy reloaded", "floor", p.Floor)
		w.last = text
	}
}

// AdoptPolicy sets --policy to policy.yaml in the home directory, if the flag is unset and the file exists. It
// reports whether it set the flag. It does nothing for a background node started by `meshctl submit`, because the
// policy's selling hours should not restrict the user's own jobs.
func AdoptPolicy(c *cli.Context, log *slog.Logger) bool {
	home, err := Home(c)
	if err != nil || c.IsSet("policy") || c.IsSet("idle") {
		return false
	}
	if _, err := os.Stat(PolicyFile(home)); err != nil || c.Set("policy", PolicyFile(home)) != nil {
		return false
	}
	log.Info("using policy", "file", PolicyFile(home))
	return true
}

// IsSingleNode reports whether the command's home has joined no mesh and is not about to.
func IsSingleNode(c *cli.Context) bool {
	home, errHome := Home(c)
	_, joined, err := JoinedMesh(home)
	return errHome == nil && err == nil && !joined && !c.IsSet("join")
}
