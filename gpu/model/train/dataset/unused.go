package dataset

import (
	"encoding/json"
	"slices"
	"strings"
)

// reads reports whether a key of the example's line is used. A preference that is not used has a warning of its own.
func (l Example) reads(key string) bool {
	switch {
	case slices.Contains(preferenceKeys[:], key):
		return l.pair != nil || l.unusedPreference
	case key == "tools":
		return l.HasMessages()
	case l.chat != nil:
		return key == "messages"
	case l.pair != nil:
		return key == "prompt"
	}
	return strings.EqualFold(key, "prompt") || isCompletion(key)
}

// UnusedKeys returns the keys of an example that training does not use. They include the tools and the keys of
// messages, as in "messages.name", if the model's chat template never mentions them.
func (e *Encoder) UnusedKeys(example Example) (keys []string) {
	if example.unusedKeys != nil {
		keys = slices.Clone(*example.unusedKeys)
	}
	chats := []*conversation{example.chat}
	if p := example.pair; p != nil {
		chats = []*conversation{p[0].chat, p[1].chat}
	}
	isMentioned := func(key string) bool {
		return strings.Contains(e.tokenizer.Template, key) || strings.Contains(e.tokenizer.ToolTemplate, key)
	}
	for _, c := range chats {
		if c == nil {
			continue
		}
		if c.tools != nil && !isMentioned("tools") {
			keys = append(keys, "tools")
		}
		for _, m := range c.messages {
			for key, value := range m {
				if key != "role" && key != "content" && key != "weight" && string(value) != "null" && !isMentioned(key) {
					keys = append(keys, "messages."+key)
				}
			}
		}
	}
	slices.Sort(keys)
	return slices.Compact(keys)
}

// omits reports whether a line's prompt is a text that would be lost, because the pair's own conversations replace it
// and do not contain it.
func (p *preference) omits(prompt json.RawMessage) bool {
	var text string
	if p[0].chat == nil || json.Unmarshal(prompt, &text) != nil {
		return false
	}
	return !slices.ContainsFunc(p[0].chat.messages, func(m message) bool {
		var content string
		return json.Unmarshal(m["content"], &content) == nil && strings.Contains(content, text)
	})
}
