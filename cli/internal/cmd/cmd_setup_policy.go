package cmd

import (
	"cmp"
	"errors"
	"io/fs"
	"regexp"

	"idlemesh/cli/internal/localnode"
	"idlemesh/cli/internal/term"
	"idlemesh/mesh/atomicfile"
	"idlemesh/mesh/provider/policy"
)

// A policyDraft is a policy file with the changes that setup has made so far.
type policyDraft struct {
	policy.Policy
	path string
	text []byte
}

func readPolicyDraft(path string) (*policyDraft, error) {
	text, err := term.ReadFileLimit(path, localnode.MaxSmall)
	if errors.Is(err, fs.ErrNotExist) {
		text, err = policy.Amend(nil, policy.Change{Zone: localZone()})
	}
	p, bad := policy.Parse(text)
	if err = cmp.Or(err, bad); err != nil {
		return nil, term.Usage("", "setup: %s: %v: fix or remove the file", path, term.PlainError(err))
	}
	return &policyDraft{p, path, text}, nil
}

// fileErrorParts matches the parts of a policy error that refer to the policy file, such as line numbers. They would
// confuse a user who typed the value at a prompt, so they are removed.
var fileErrorParts = regexp.MustCompile(`policy: |line \d+: |, in quotes`)

// amend applies the value of a flag, or the answer to its question. After an error, the draft is unchanged.
func (d *policyDraft) amend(flag string, c policy.Change) error {
	changed, err := policy.Amend(d.text, c)
	if err != nil {
		return term.Usage("", "setup: --%s: %s", flag, fileErrorParts.ReplaceAllString(err.Error(), ""))
	}
	d.text = changed
	d.Policy, err = policy.Parse(changed)
	return err
}

// write replaces the policy file atomically. Otherwise a running node could read a half-written, empty file and sell
// its GPU without restrictions.
func (d *policyDraft) write() error { return atomicfile.WriteFile(d.path, d.text) }
