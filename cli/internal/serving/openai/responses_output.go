package openai

import (
	"encoding/json"
	"fmt"
	"maps"

	"idlemesh/cli/internal/serving/internal/output"
	"idlemesh/cli/internal/serving/web"
)

// A responsesEncoder writes a response of the Responses API, with one item for each part. The IDs of the response and
// of its items share one random text, so that the store finds a response by any of them.
type responsesEncoder struct {
	request  *responsesRequest
	id       string
	keep     func(body []byte)
	items    int // begun in the stream
	sequence int
	waiting  []token // tokens whose text has not been sent
}

func (e *responsesEncoder) itemID(p output.Part, index int) string {
	prefix := [...]string{output.Text: "msg", output.Reasoning: "rs", output.Call: "fc"}[p.Kind]
	return fmt.Sprintf("%s_%s_%d", prefix, e.id, index)
}

// textPart returns the only element of a message's content, or of a reasoning item's summary.
func textPart(kind output.Kind, text string, tokens []token) object {
	if kind == output.Reasoning {
		return object{"type": "summary_text", "text": text}
	}
	return object{"type": "output_text", "text": text, "annotations": []any{}, "logprobs": tokenLogprobs(tokens)}
}

// item returns the item of a part, either finished or as it begins.
func (e *responsesEncoder) item(ch *choice, index int, finished bool) object {
	p, text, parts, status := ch.Parts[index], "", []object{}, "in_progress"
	if finished {
		text, status = string(p.Text), "completed"
		parts = append(parts, textPart(p.Kind, text, ch.tokens[:ch.sent]))
		if index == len(ch.Parts)-1 && ch.finish == finishLength {
			status = "incomplete"
		}
	}
	id := e.itemID(p, index)
	switch p.Kind {
	case output.Reasoning:
		return object{"type": "reasoning", "id": id, "summary": parts}
	case output.Call:
		return object{
			"type": "function_call", "id": id, "status": status, "call_id": p.ID, "name": p.Name, "arguments": text,
		}
	}
	return object{"type": "message", "id": id, "status": status, "role": "assistant", "content": parts}
}

// response returns the response as it begins.
func (e *responsesEncoder) response(c *completion) object {
	q := e.request
	o := object{
		"id": "resp_" + e.id, "object": "response", "created_at": c.created, "model": c.Model, "status": "in_progress",
		"output": []object{}, "usage": nil, "error": nil, "incomplete_details": nil,
		"instructions":         orNull(q.Instructions),
		"previous_response_id": orNull(q.Previous), "max_output_tokens": c.MaxTokens, "store": q.Store,
		"temperature": q.Temperature, "top_p": q.TopP, "metadata": q.Metadata, "text": q.Text, "truncation": "disabled",
		"tools": q.Tools, "tool_choice": q.ToolChoice, "parallel_tool_calls": q.Parallel,
	}
	if q.Tools == nil {
		o["tools"] = []object{}
	}
	if isNull(q.ToolChoice) {
		o["tool_choice"] = "auto"
	}
	return o
}

func (e *responsesEncoder) whole(c *completion) any {
	o, ch, items, u := e.response(c), c.choices[0], []object{}, c.usage()
	for i := range ch.Parts {
		items = append(items, e.item(ch, i, true))
	}
	o["status"], o["output"] = "completed", items
	if ch.finish == finishLength {
		o["status"], o["incomplete_details"] = "incomplete", object{"reason": "max_output_tokens"}
	}
	o["usage"] = object{
		"input_tokens": u.prompt, "output_tokens": u.generated, "total_tokens": u.prompt + u.generated,
		"input_tokens_details":  object{"cached_tokens": u.cached, "cache_write_tokens": 0},
		"output_tokens_details": object{"reasoning_tokens": u.reasoning}, "cost": c.cost.Credits(),
	}
	body := encode(o)
	e.keep(body)
	return json.RawMessage(body)
}

func (e *responsesEncoder) send(c *completion, name string, data object) {
	data["sequence_number"] = e.sequence
	e.sequence++
	c.sendTyped(name, data)
}

// itemEvents holds, for each kind of part, the names of the events of its text and of the element that holds the text,
// and the field with that element's index.
var itemEvents = map[output.Kind]struct{ text, element, index string }{
	output.Text:      {"response.output_text", "response.content_part", "content_index"},
	output.Reasoning: {"response.reasoning_summary_text", "response.reasoning_summary_part", "summary_index"},
	output.Call:      {text: "response.function_call_arguments"},
}

// sendPart writes an event about the text of the latest item.
func (e *responsesEncoder) sendPart(c *completion, name string, fields object) {
	index := e.items - 1
	p := c.choices[0].Parts[index]
	data := object{"item_id": e.itemID(p, index), "output_index": index}
	if field := itemEvents[p.Kind].index; field != "" {
		data[field] = 0
	}
	maps.Copy(data, fields)
	e.send(c, name, data)
}

func (e *responsesEncoder) closeItem(c *completion) {
	if e.items == 0 {
		return
	}
	ch := c.choices[0]
	p := ch.Parts[e.items-1]
	names, text := itemEvents[p.Kind], string(p.Text)
	if p.Kind == output.Call {
		e.sendPart(c, names.text+".done", object{"name": p.Name, "arguments": text})
	} else {
		e.sendPart(c, names.text+".done", object{"text": text, "logprobs": []object{}})
		e.sendPart(c, names.element+".done", object{"part": textPart(p.Kind, text, ch.tokens[:ch.sent])})
	}
	e.send(c, "response.output_item.done", object{"output_index": e.items - 1, "item": e.item(ch, e.items-1, true)})
}

func (e *responsesEncoder) begin(c *completion) {
	if e.sequence == 0 {
		e.send(c, "response.created", object{"response": e.response(c)})
		e.send(c, "response.in_progress", object{"response": e.response(c)})
	}
}

func (e *responsesEncoder) delta(c *completion, d delta) {
	e.begin(c)
	e.waiting = append(e.waiting, d.tokens...)
	for _, ev := range d.events {
		kind := d.Parts[ev.Part].Kind
		if ev.Begins {
			e.closeItem(c)
			e.send(c, "response.output_item.added",
				object{"output_index": ev.Part, "item": e.item(d.choice, ev.Part, false)})
			e.items++
			if kind != output.Call {
				e.sendPart(c, itemEvents[kind].element+".added", object{"part": textPart(kind, "", nil)})
			}
		}
		fields := object{"delta": ev.Text}
		if kind == output.Text {
			fields["logprobs"], e.waiting = tokenLogprobs(e.waiting), nil
		}
		e.sendPart(c, itemEvents[kind].text+".delta", fields)
	}
}

func (e *responsesEncoder) end(c *completion) {
	e.closeItem(c)
	name := "response.completed"
	if c.choices[0].finish == finishLength {
		name = "response.incomplete"
	}
	e.send(c, name, object{"response": e.whole(c)})
}

// fail sends both forms of an error. OpenAI's clients raise an exception only for the member "error" of an event.
func (e *responsesEncoder) fail(c *completion, err *web.Error) {
	e.begin(c)
	var event object
	_ = json.Unmarshal(encode(err), &event) // The text is a JSON object.
	maps.Copy(event, object{"code": err.Code, "message": err.Message, "param": orNull(err.Param)})
	e.send(c, "error", event)
	response := e.response(c)
	response["status"], response["error"] = "failed", object{"code": "server_error", "message": err.Message}
	e.send(c, "response.failed", object{"response": response})
}
