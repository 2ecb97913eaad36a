package finetune

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"idlemesh/gpu/model/lines"
	"idlemesh/gpu/model/train/dataset"
)

// checkUnusedData refuses content that training would not use, unless -ignore names it. It warns of other unused keys.
func (r *Run) checkUnusedData() error {
	encoder := dataset.NewEncoder(r.tokenizer, r.options.Length)
	ignored := strings.Split(r.options.Ignore, ",")
	var content, metadata lines.UnusedKeys
	conversations := false
	for _, e := range slices.Concat(r.train.examples, r.validation.examples) {
		conversations = conversations || e.HasMessages()
		keys, contentKeys := encoder.UnusedKeys(e), encoder.UnusedContent(e)
		if e.HasUnusedPreference() {
			keys = append(keys, "chosen", "rejected")
			contentKeys = append(contentKeys, "chosen", "rejected")
		}
		var ofContent, others []string
		for _, key := range keys {
			switch {
			case slices.Contains(ignored, key):
			case slices.Contains(contentKeys, key):
				ofContent = append(ofContent, key)
			default:
				others = append(others, key)
			}
		}
		content.Add(ofContent...)
		metadata.Add(others...)
	}
	if keys := content.String(); keys != "" {
		return fmt.Errorf("training would not use these keys of the data: %s; move their text into the prompt or the "+
			"messages, remove any example that they mark as undesirable, or leave them out with -ignore KEY,KEY", keys)
	}
	if keys := metadata.String(); keys != "" && r.preferences {
		r.warnf(`training on the preferences in "chosen" and "rejected", so these keys of the data are not used: %s`, keys)
	} else if keys != "" {
		r.warnf("these keys of the data are not used: %s", keys)
	}
	if conversations && r.tokenizer.Template == "" {
		r.warnf("the model has no chat template, so messages are joined as plain text")
	}
	return nil
}

// encodeExamples tokenizes the examples for a model with the given context. It raises the length and the steps that no
// flag has set, so that the run sees every example whole.
func (r *Run) encodeExamples(context int) error {
	o := &r.options
	cuts := o.isSet("length") || r.isContinued
	limit := o.Length
	if !cuts {
		limit = min(max(context, o.Length), maxLength)
	}
	encoder := dataset.NewEncoder(r.tokenizer, limit)
	var total, skipped int
	for _, s := range []*split{&r.train, &r.validation} {
		for _, e := range s.examples {
			sequences, err := encoder.Sequences(e)
			if err != nil {
				return err
			}
			for _, q := range sequences {
				o.Length = max(o.Length, len(q.Tokens))
			}
			s.sequences = append(s.sequences, sequences...)
			total++
			if sequences == nil {
				skipped++
			}
		}
		s.examples = nil
	}
	switch {
	case encoder.Truncated > 0 && !cuts:
		return fmt.Errorf("%d of %d examples exceed the model's context of %d tokens; shorten them, "+
			"or cut them with -length %[3]d", encoder.Truncated, total, limit)
	case r.train.sequences == nil && encoder.Truncated > 0:
		return fmt.Errorf("no example has a reply within its first %d tokens; raise -length", limit)
	case r.train.sequences == nil:
		return errors.New("no example has a reply to train on")
	case skipped > 0 && encoder.Truncated == 0:
		return fmt.Errorf("%d of %d examples have no reply to train on; remove them", skipped, total)
	case encoder.Truncated > 0:
		r.warnf("%d of %d examples exceed -length %d: %d truncated and %d skipped",
			encoder.Truncated, total, limit, encoder.Truncated-skipped, skipped)
	}
	if !o.isSet("steps") {
		size := o.Batch
		if r.preferences {
			size *= 2
		}
		o.Steps = max(o.Steps, (len(r.train.sequences)+size-1)/size)
	}
	return nil
}
