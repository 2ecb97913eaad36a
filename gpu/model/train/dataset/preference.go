package dataset

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"idlemesh/gpu/model/train/transformer"
)

// A preference holds two examples that continue the same prompt: the chosen one, and then the rejected one.
type preference [2]Example

var preferenceKeys = [2]string{"chosen", "rejected"}

// IsPreference reports whether the example is a pair of a chosen and a rejected reply.
func (l Example) IsPreference() bool { return l.pair != nil }

// HasUnusedPreference reports whether the line has the fields chosen and rejected, but is trained on as an ordinary
// example. That happens if those replies do not form a complete pair without the line's messages or completion.
func (l Example) HasUnusedPreference() bool { return l.unusedPreference }

// isPreference reports whether a line is meant as a pair. Datasets such as UltraFeedback repeat the chosen reply as
// "messages", so a pair that has its own prompt takes precedence.
func isPreference(fields map[string]json.RawMessage) bool {
	if fields["messages"] == nil && !hasCompletion(fields) {
		return fields["chosen"] != nil || fields["rejected"] != nil
	}
	for _, key := range preferenceKeys {
		messages, err := asMessages(fields, key, "assistant")
		if err != nil || len(messages) == 0 || len(messages) == 1 && fields["prompt"] == nil {
			return false
		}
	}
	return true
}

// parsePreference reads the forms that TRL uses. The prompt and the replies are strings or lists of messages. Without a
// prompt, both replies begin with it.
func parsePreference(fields map[string]json.RawMessage) (*preference, error) {
	isList := func(key string) bool { return fields[key] != nil && fields[key][0] == '[' }
	for _, key := range preferenceKeys {
		if fields[key] == nil {
			return nil, fmt.Errorf(`%q is missing; a preference has both "chosen" and "rejected"`, key)
		}
	}
	if isList("prompt") || isList("chosen") || isList("rejected") {
		return parsePreferredMessages(fields)
	}
	var p preference
	for i, key := range preferenceKeys {
		if fields["prompt"] != nil && json.Unmarshal(fields["prompt"], &p[i].Prompt) != nil ||
			json.Unmarshal(fields[key], &p[i].Completion) != nil {
			return nil, errors.New(`"prompt", "chosen" and "rejected" must be strings or lists of messages`)
		}
	}
	return &p, nil
}

// parsePreferredMessages returns the chosen and the rejected conversation of a preference pair in chat form, each with
// the prompt's messages in front.
func parsePreferredMessages(fields map[string]json.RawMessage) (*preference, error) {
	prompt, err := asMessages(fields, "prompt", "user")
	if err != nil {
		return nil, err
	}
	var p preference
	for i, key := range preferenceKeys {
		messages, err := asMessages(fields, key, "assistant")
		if err != nil {
			return nil, err
		}
		// Some datasets have the prompt as a string, and again in both conversations.
		if repeatsPrompt := len(messages) > 1 && prompt != nil && fields["prompt"][0] == '"'; !repeatsPrompt {
			messages = slices.Concat(prompt, messages)
		}
		all, _ := json.Marshal(messages) // The messages have just been decoded.
		if p[i].chat, err = parseConversation(all, fields["tools"]); err != nil {
			return nil, fmt.Errorf("%q: %w", key, err)
		}
	}
	p.skipCommonReplies()
	return &p, nil
}

// asMessages returns the messages under a key. A string is one message with the given role.
func asMessages(fields map[string]json.RawMessage, key, role string) (messages []message, err error) {
	switch value := fields[key]; {
	case value == nil:
	case value[0] == '"':
		messages = []message{{"role": json.RawMessage(`"` + role + `"`), "content": value}}
	case json.Unmarshal(value, &messages) != nil:
		err = fmt.Errorf(`%q must be a string or a list of {"role": "…", "content": "…"}`, key)
	}
	return messages, err
}

// skipCommonReplies leaves out the replies before the two conversations differ, which are part of the prompt.
func (p *preference) skipCommonReplies() {
	chosen, rejected := p[0].chat, p[1].chat
	same := func(i int) bool {
		a, _ := json.Marshal(chosen.messages[i]) // The messages were valid JSON when they were read.
		b, _ := json.Marshal(rejected.messages[i])
		return string(a) == string(b)
	}
	common := 0
	for common < min(slices.Max(chosen.replies), slices.Max(rejected.replies)) && same(common) {
		common++
	}
	for _, c := range []*conversation{chosen, rejected} {
		c.replies = slices.DeleteFunc(c.replies, func(i int) bool { return i < common })
	}
}

// pairSamples returns the sample of the chosen reply, and that of the rejected one.
func (e *Encoder) pairSamples(p *preference) (pair []sample, err error) {
	for i, side := range p {
		samples, err := e.samples(side)
		if err != nil {
			return nil, err
		}
		if len(samples) > 1 {
			return nil, fmt.Errorf("%q has several replies, which this model's chat template does not keep in one text; "+
				"move all but the last to the prompt", preferenceKeys[i])
		}
		pair = append(pair, samples[0])
	}
	return pair, nil
}

// PairBatch returns the minibatch for a step, for sequences that form consecutive pairs. The size counts pairs, and the
// two sequences of a pair stay together. Each epoch uses a new permutation of the pairs, derived from seed.
func PairBatch(all []transformer.Sequence, size, step int, seed uint64) (batch []transformer.Sequence) {
	for _, i := range batchIndexes(len(all)/2, size, step, seed) {
		batch = append(batch, all[2*i], all[2*i+1])
	}
	return batch
}
